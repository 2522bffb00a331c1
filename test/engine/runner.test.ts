// Tests snapshots of an application's state machine, concurrently with commands and failures.
import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { LocalTransport } from '../../ts/client/local-link.js';
import { packChunks, unpackPieces } from '../../ts/engine/pieces.js';
import { JournalStore } from '../../ts/engine/rows.js';
import { KvNode } from '../../ts/kv/replica.js';
import { fc } from '../support/fast-check.js';
import { gate, List } from './machines.js';
import { Place, QUICK, threePeers } from './place.js';

/** A state machine whose snapshot blocks until the test opens `resume`. */
class Slow extends List {
  readonly begun = gate();
  readonly go = gate();
  concurrentSnapshot = false;

  override snapshot(): AsyncIterable<string> {
    this.begun.open();
    return this.#later(this.concurrentSnapshot ? [...this.items] : this.items);
  }

  async *#later(items: string[]): AsyncGenerator<string> {
    await this.go.opened;
    yield* items;
  }
}

test('the parts of a snapshot are restored unchanged for any chunk size', async () => {
  const property = fc.asyncProperty(fc.array(fc.uint8Array()), fc.integer({ min: 1, max: 20 }), async (pieces, size) =>
    assert.deepEqual(
      await Readable.from(unpackPieces(packChunks(pieces, size), 4 * pieces.length + Buffer.concat(pieces).length)).toArray(),
      pieces,
    ),
  );
  await fc.assert(property);
});

test('commands are applied during a concurrent snapshot, and are not included in it', async () => {
  await using place = new Place();
  const slow = Object.assign(new Slow(), { concurrentSnapshot: true });
  const replica = await place.open('a', { stateMachine: slow });
  await replica.propose('before');
  const made = replica.snapshot();
  await slow.begun.opened;
  await replica.propose('during');
  slow.go.open();
  await made;
  await replica.close();
  assert.deepEqual(await (await place.open('a')).query(null), ['before', 'during']);
});

test('a snapshot that newer snapshots have superseded is discarded, and its replica catches up', async () => {
  await using place = new Place();
  const slow = new Slow();
  const { one, two } = await place.trio({ 2: slow });
  await two.propose('a');
  const overtaken = assert.rejects(two.snapshot(), { code: 'ERAFT_SNAPSHOT_LOST' });
  await slow.begun.opened;
  for (const item of 'bcde') {
    await one.propose(item);
    await one.snapshot();
  }
  await assert.rejects(two.query(null, { timeoutMs: 100 }), { retryable: true });
  assert.deepEqual(await two.query(null, { consistency: 'stale' }), ['a']);
  slow.go.open();
  await overtaken;
  assert.deepEqual(await two.query(null), [...'abcde']);
});

test('a snapshot that throws midway emits snapshotFailed and loses no commands', async () => {
  await using place = new Place();
  const stateMachine = new List();
  stateMachine.snapshot = function* () {
    yield 'x'.repeat(1_000_000);
    throw new Error('ouch');
  };
  const replica = await place.open('a', { stateMachine, snapshotAfterBytes: 1 });
  const told = new Promise((resolve) => replica.once('snapshotFailed', resolve));
  await replica.propose('a');
  assert.match(String(await told), /ouch/);
  await replica.propose('b');
  await replica.close();
  const again = await place.open('a');
  assert.deepEqual(await again.query(null), ['a', 'b']);
  await again.snapshot();
  await again.close();
  assert.deepEqual(await (await place.open('a')).query(null), ['a', 'b']);
});

test('only the latest snapshot and the commands since the previous snapshot are kept', async () => {
  await using place = new Place();
  const replica = await place.open('a');
  for (const item of 'abcde') {
    await replica.propose(item);
    await replica.snapshot();
  }
  await replica.close();
  await using node = await KvNode.open({ dir: place.dir('a'), kind: 'engine', ...QUICK });
  await using rows = new JournalStore({ transport: new LocalTransport(node.service), ...QUICK });
  let letters = '';
  for await (const { key } of rows.scan()) letters += String.fromCharCode(key[0] ?? 0);
  assert.equal(letters, 'chjjw');

  const head = await rows.readHead('stale');
  await rows.dropChunks(0, head.id + 1, 1);
  await rows.readHead('linearizable'); // Chunks are read from the applied state, so wait until the deletion is applied.
  await assert.rejects(
    rows.chunks(head).next(),
    { code: 'ERAFT_SNAPSHOT_LOST' },
    'deleted chunks must not be read as an empty snapshot',
  );
});

test('a journal append fails if its key would belong to another shard', async () => {
  await using place = new Place();
  await using node = await KvNode.open({ dir: place.dir('a'), ...QUICK });
  await using rows = new JournalStore({ transport: new LocalTransport(node.service), ...QUICK });
  assert.equal(await rows.add(new Uint8Array(1), {}), 1);
  await rows.cluster.split('j\0');
  await assert.rejects(rows.add(new Uint8Array(1), {}), { code: 'ERAFT_OUT_OF_RANGE' });
  assert.equal(await rows.lastPosition({}), 1);
});

test('the members of a new cluster can be opened one at a time', async () => {
  await using place = new Place();
  const peers = await threePeers();
  const first = await place.open(1, { id: 1, peers });
  for (const id of [2, 3]) await place.open(id, { id, peers });
  await first.propose('a');
  assert.deepEqual(await first.query(null), ['a']);
});

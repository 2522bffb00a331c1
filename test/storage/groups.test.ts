// Tests the lifecycle of a group across the native boundary: split, key range lookup, wrong-shard errors and removal.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { errorCodeFromWire } from '../../ts/base/errors.js';
import { FRAME_HEADER_BYTES } from '../../ts/proto/frame.js';
import { CONSISTENCY, ReadKeyBuffer } from '../../ts/proto/read-batch.js';
import { BATCH_STATUS, ResultReader } from '../../ts/proto/result-batch.js';
import { encodeSplit, type Split } from '../../ts/proto/split-record.js';
import { CACHED_READ, RECORD_HEADER_BYTES, RECORD_KINDS } from '../../ts/storage/index.js';
import { folder, framed, GROUP, Held, puts } from '../support/storage.js';

const CONF = Uint8Array.from([1, 2, 3, 4]);
/** A node id that needs more than 32 bits. */
const REPLICA = 7 * 2 ** 32 + 1;

const bytes = (text: string): Uint8Array => new Uint8Array(Buffer.from(text));

/** Appends a split entry, and waits until it is applied. */
async function split(held: Held, what: Split): Promise<void> {
  const payload = encodeSplit(what);
  const end = RECORD_HEADER_BYTES + payload.length;
  const slab = new Uint8Array(Math.ceil(end / 8) * 8);
  slab.set(payload, RECORD_HEADER_BYTES);
  const index = ++held.index;
  held.storage.log.sealRecord(slab, 0, end, RECORD_KINDS.split, GROUP, index, 1, 5, held.revision, 0);
  const states = new Float64Array([what.group, 3, REPLICA, 0]);
  const ticket = held.storage.log.submit(slab, 0, slab.length, states, 1);
  held.storage.log.startWrite();
  await held.until(() => held.storage.poll().durableSeq >= ticket);
  held.storage.stateMachine.apply(GROUP, index, false, true);
  await held.until(() => held.storage.stateMachine.appliedIndex(GROUP) >= index);
}

/**
 * Reads `key` from `group`. Returns undefined if the read is served from memory, and otherwise the error code of its
 * response.
 */
async function read(held: Held, group: number, key: string): Promise<string | undefined> {
  const scratch = new ReadKeyBuffer();
  scratch.add(key);
  const frame = framed(3, scratch.frame(CONSISTENCY.stale, 0, 0).subarray(FRAME_HEADER_BYTES));
  const out = new Uint8Array(4096);
  held.storage.stateMachine.read(group, frame, 0, frame.length, out, 0);
  if (new DataView(out.buffer).getUint32(0, true) > 0) return undefined;
  const [answer] = await held.nextAnswers();
  return errorCodeFromWire(answer?.status ?? 0);
}

test('a split creates a child group with its own key range, which survives a reopen and can be removed', async (t) => {
  const dir = folder(t);
  let held = await Held.open({ dir });
  assert.equal(held.storage.stateMachine.keyRange(GROUP), null);
  await held.write(puts({ a: '1', z: '2' }));
  held.results();
  assert.equal(held.storage.poll().splitCount, 0);
  await split(held, { group: 2, key: bytes('m'), conf: CONF });
  assert.equal(held.storage.poll().splitCount, 1);
  assert.ok(held.storage.hasUnreportedSplitChild());
  const [birth] = held.storage.takeSplitChildren();
  assert.deepEqual(birth, { group: 2, parent: GROUP, index: 2, term: 1, time: 5, revision: 2, conf: CONF });
  assert.deepEqual(held.storage.takeSplitChildren(), []);
  assert.ok(!held.storage.hasUnreportedSplitChild());

  const { stateMachine } = held.storage;
  const place = stateMachine.keyRange(GROUP);
  assert.deepEqual([place?.start, place?.end, place?.system], [bytes(''), bytes('m'), false]);
  assert.deepEqual(stateMachine.keyRange(2)?.start, bytes('m'));
  assert.equal(stateMachine.getCached(GROUP, bytes('z'), new Uint8Array(8)), CACHED_READ.notInMemory);
  assert.equal(stateMachine.getCached(2, bytes('z'), new Uint8Array(8)), 1);
  assert.deepEqual([await read(held, GROUP, 'a'), await read(held, GROUP, 'z')], [undefined, 'ERAFT_NOT_HERE']);
  await held.write(puts({ b: '1', z: '3' }));
  const [result] = held.results();
  assert.equal(new ResultReader(result?.batches[0] as Uint8Array).status, BATCH_STATUS.wrongShard);

  await held.close();
  held = await Held.open({ dir });
  const groups = held.storage.recoveredGroups().map((each) => [each.group, each.vote, each.compactedIndex, each.conf]);
  assert.deepEqual(groups.at(-1), [2, REPLICA, 2, CONF]);

  held.storage.removeReplica(2, REPLICA, 9);
  const [answer] = await held.nextAnswers();
  assert.deepEqual([answer?.tag, answer?.status, answer?.bytes.length], [9, 0, 0]);
  assert.equal(held.storage.stateMachine.keyRange(2), null);
  await held.close();
  held = await Held.open({ dir });
  assert.deepEqual(held.storage.tombstones(), [{ group: 2, replica: REPLICA }]);
  assert.equal(held.storage.recoveredGroups().length, 1);
  await held.close();
});

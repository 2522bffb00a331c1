// Tests `eraft export`, and `eraft import` of JSON Lines.
import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises';
import { LIMITS } from '../../../ts/base/limits.js';
import { EXIT } from '../../../ts/cli/exit.js';
import { Exporter } from '../../../ts/cli/transfer/exporter.js';
import { Importer } from '../../../ts/cli/transfer/importer.js';
import { Client } from '../../../ts/client/client.js';
import type { PutEntry } from '../../../ts/client/key-value.js';
import { PUT_ALL_WINDOW } from '../../../ts/client/put-all.js';
import { eventually } from '../../support/eventually.js';
import { storeTest } from '../../support/stores.js';
import { Session } from './session.js';
import { BINARY, NO_COLLECTIONS, positionIn, transferTest } from './transfer.js';

const lineOf = (key: string, value = 'v'): string => `${JSON.stringify({ key, value })}\n`;
const entriesOf = (keys: string) => [...keys].map((key) => ({ key, value: 'é' }));

transferTest(
  'an export of two shards restores binary data and TTLs, without locks',
  async ({ store, run, dir, dump }) => {
    await store.cluster.split('p/m');
    await store.putAll([
      { key: Buffer.concat([Buffer.from('p/'), BINARY]), value: BINARY },
      { key: 'p/empty', value: '' },
      { key: 'p/large', value: Buffer.alloc(LIMITS.valueBytesMax, 1) },
      { key: 'p/text', value: '\ufeffé\n\u2028😀', ttlMs: 3_600_000 },
    ]);
    const expected = await dump();
    await store.put('other', 'x');
    const lock = await store.lock('p/lock', { ttlMs: 600_000 });
    const path = join(dir, 'out.jsonl');
    const exported = await run(['export', path, '--prefix', 'p/', '--json']);
    await lock.release();
    assert.deepEqual(JSON.parse(exported.stdout), { path, keys: 4, snapshots: 1 });
    assert.equal((await run(['export', path])).code, EXIT.usage);

    await store.deleteRange({ gte: '' });
    assert.equal((await run(['import', path, '--prefix', ''])).code, EXIT.usage);
    assert.equal(JSON.parse((await run(['import', path, '--prefix', 'p/e', '--json'])).stdout).keys, 1);
    assert.equal((await run(['import', path, '--overwrite'])).code, EXIT.ok);
    assert.deepEqual(await dump(), expected);
  },
);

transferTest('the JSON output of a scan with a tuple key can be imported', async ({ store, run, dump }) => {
  assert.equal((await run(['put', '--tuple-key', 'order/["ada", 2]', 'v'])).code, EXIT.ok);
  const expected = await dump();
  const { stdout } = await run(['scan', '--json']);
  await store.deleteRange({ gte: '' });
  assert.equal((await run(['import', '-'], stdout)).code, EXIT.ok);
  assert.deepEqual(await dump(), expected);
});

transferTest(
  'a tuple prefix selects only whole elements, in an export and in an import',
  async ({ store, run, dump }) => {
    const selection = ['--tuple-key', '--prefix', '["ada"]'];
    await run(['put', '--tuple-key', '["ada", 1]', 'v']);
    const expected = await dump();
    assert.equal((await run(['put', '--tuple-key', '["ada\\u0000x", 1]', 'v'])).code, EXIT.ok);
    const selected = await run(['export', ...selection]);
    const everything = await run(['export']);

    for (const [{ stdout }, flags] of [
      [selected, []],
      [everything, selection],
    ] as const) {
      await store.deleteRange({ gte: '' });
      assert.equal((await run(['import', '-', ...flags], stdout)).code, EXIT.ok);
      assert.deepEqual(await dump(), expected);
    }
  },
);

transferTest('a bad line is reported with its number, and the import resumes there', async ({ store, run, dump }) => {
  const badLines = [
    ...['{"key":', 'null', '[]', '{"key":"b"}', '{"key":"b","value":1}', '{"key":"b","value":"\\ud800"}'],
    ...['{"key":"b","value":{"base64":"!"}}', '{"key":"b","value":"","ttl":5}', '{"key":"b","value":"","ttlMs":0}'],
    ...[
      '{"format":"eraft-export-2"}',
      lineOf(''),
      lineOf('b', '\xff'),
      lineOf('b', 'x'.repeat(LIMITS.valueBytesMax + 1)),
    ],
  ];
  for (const bad of badLines) {
    const { code, stderr } = await run(
      ['import', '-', '--overwrite'],
      Buffer.from(`${lineOf('a')}\r\n${bad}\n${lineOf('c')}`, 'latin1'),
    );
    assert.deepEqual([code, positionIn(stderr), (await dump()).length], [EXIT.failure, '3', 1], stderr);
    assert.match(stderr, /line 3\b/);
    assert.doesNotMatch(stderr, /nothing was changed/);
  }
  await store.delete('a');
  const corrected = `${lineOf('a')}\n${lineOf('b')}${lineOf('c').trim()}`;
  assert.equal((await run(['import', '-', '--resume', '9'], corrected)).code, EXIT.usage);
  assert.equal((await run(['import', '-', '--resume', '3'], corrected)).code, EXIT.ok);
  assert.deepEqual(
    (await dump()).map(({ key }) => String(key)),
    ['b', 'c'],
  );
});

transferTest('an endless line fails the import', async ({ run }) => {
  function* endless() {
    for (;;) yield Buffer.alloc(65_536, 'x');
  }
  assert.match((await run(['import', '-'], endless())).stderr, /line 1\b.*ERAFT_BAD_REQUEST/s);
});

transferTest('an export that is truncated or lacks any line fails the import', async ({ store, run }) => {
  await store.putAll(entriesOf('ab'));
  const { stdout } = await run(['export']);
  const lines = stdout.split(/^/m);
  for (const i of lines.keys())
    for (const damaged of [lines.slice(0, i), lines.toSpliced(i, 1)])
      assert.equal((await run(['import', '-', '--overwrite'], damaged.join(''))).code, EXIT.failure);
  assert.equal((await run(['import', '-', '--resume', '3'], lines.slice(0, 3).join(''))).code, EXIT.failure);
  assert.equal((await run(['import', '-', '--resume', '3'], stdout + stdout)).code, EXIT.ok);
});

transferTest('a position in one export is refused for a newer one, whose lines have moved', async ({ store, run }) => {
  await store.putAll(entriesOf('abc'));
  const { stdout: original } = await run(['export']);
  const { stderr } = await run(['import', '-', '--overwrite'], original.slice(0, original.indexOf('{"key":"b"')));
  const resume = ['import', '-', '--json', '--resume', positionIn(stderr)];
  await store.delete('a');
  const { stdout: newer } = await run(['export']);
  await store.delete('c');
  assert.deepEqual([(await run(resume, newer)).code, await store.has('c')], [EXIT.usage, false]);
  assert.equal(JSON.parse((await run(resume, original)).stdout).keys, 2);
});

transferTest('a resumed export has each key once, and records its second snapshot', async ({ store, run, dir }) => {
  await store.putAll(entriesOf('abc'));
  const { stdout } = await run(['export']);
  const endOfB = stdout.indexOf('{"key":"c"');
  for (const length of [endOfB - 5, endOfB - 1, endOfB, stdout.length]) {
    const path = join(dir, `${length}.jsonl`);
    writeFileSync(`${path}.part`, stdout.slice(0, length));
    assert.equal((await run(['export', path])).code, EXIT.usage);
    assert.equal((await run(['export', path, '--resume', '--prefix', 'a'])).code, EXIT.usage);
    assert.deepEqual(JSON.parse((await run(['export', path, '--resume', '--json'])).stdout), {
      path,
      keys: 3,
      snapshots: 2,
    });
    assert.deepEqual(readFileSync(path, 'utf8').match(/(?<="key":")./g), ['a', 'b', 'c']);
    assert.ok(!existsSync(`${path}.part`));
    const imported = await run(['import', path, '--overwrite']);
    assert.equal(imported.code, EXIT.ok);
    assert.match(imported.stderr, /resumed/);
  }
});

storeTest('an export keeps its snapshot while the reader pauses for longer than the idle timeout', async (open) => {
  const readSnapshotIdleMs = 3_000;
  const store = await open({ tuning: { readSnapshotIdleMs } });
  await store.cluster.split('m');
  await store.putAll(entriesOf('az'));
  const pages = new Exporter(store, 'cluster', { prefix: Buffer.alloc(0) }).read();
  await pages.next();
  await pages.next();
  await store.put('z', 'changed');
  await delay(2 * readSnapshotIdleMs); // The storage engine expires snapshots in real time.
  assert.equal((await pages.next()).value, lineOf('z', 'é'));
  await pages.return(undefined);
});

transferTest(
  'an import that is interrupted while its input is idle prints its position',
  async ({ store, environment }) => {
    const session = Session.withPipes(['import', '-'], environment);
    session.type(lineOf('a'));
    await eventually(async () => assert.ok(await store.has('a')));
    session.process.kill('SIGINT');
    assert.equal(await session.closed, EXIT.failure);
    assert.equal(positionIn(session.output), '2');
  },
);

transferTest('the later entry of a key wins, even if the earlier batch has to pause', async ({ environment }) => {
  await using client = await Client.connect(environment.ERAFT_ENDPOINTS ?? '', {
    queueCommandsMax: 64,
    timeoutMs: 30_000,
  });
  const kv = client.as('utf8', 'utf8');
  const batches = [Array(200).fill({ key: 'k', value: 'old' }), [{ key: 'k', value: 'new' }]];
  await new Importer(kv, NO_COLLECTIONS).run(Readable.from(batches.map((entries) => ({ entries }))));
  assert.equal(await kv.get('k'), 'new');
});

test('an import reads ahead by one window, and its position never passes a failed batch', async () => {
  const writes: { succeed(): void; fail(error: Error): void }[] = [];
  const importer = new Importer(
    {
      putAll(entries) {
        const count = [...(entries as Iterable<PutEntry>)].length;
        return new Promise((resolve, fail) => writes.push({ succeed: () => resolve({ count }), fail }));
      },
    },
    NO_COLLECTIONS,
  );
  const entries = Array(PUT_ALL_WINDOW.entries / 4).fill({ key: 'k', value: 'v' });
  const finished = importer.run(Readable.from([...'abcdef'].map((position) => ({ entries, position }))));
  await nextTurn();
  assert.equal(writes.length, 4);
  const failure = new Error('failed');
  writes[1]?.fail(failure);
  for (const write of writes.toReversed()) write.succeed();
  await assert.rejects(finished, failure);
  assert.deepEqual([importer.position, importer.keys], ['a', entries.length]);
});

transferTest('an RDB file is refused by name', async ({ run }) => {
  for (const signature of ['REDIS0011', 'VALKEY080']) {
    const { code, stderr } = await run(['import', '-'], Buffer.from(`${signature}\xfa\n\xff`, 'latin1'));
    assert.equal(code, EXIT.failure);
    assert.match(stderr, /RDB.*redis:/s);
  }
});

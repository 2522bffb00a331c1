// Tests how the CLI exports, imports, restores and prints Redis collections.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buffer, text } from 'node:stream/consumers';
import { EXIT } from '../../../ts/cli/exit.js';
import { RangeRestore } from '../../../ts/cli/restore/range-restore.js';
import type { CollectionWriter } from '../../../ts/cli/transfer/collection-parts.js';
import { Exporter } from '../../../ts/cli/transfer/exporter.js';
import { readAll } from '../../../ts/client/collections/elements.js';
import { querySource } from '../../../ts/client/collections/query.js';
import { KeyValueClient } from '../../../ts/client/key-value-client.js';
import { describeCollections, fillCollections } from './sample-collections.js';
import { positionIn, transferTest } from './transfer.js';

const LONG = Array.from({ length: 2_100 }, (_, i) => `${i}`);

transferTest('an export has the collections of its snapshot, and an import replaces them', async ({ store, run }) => {
  const call = store.redis.bind(store);
  await store.cluster.split('m');
  await fillCollections(call);
  await store.put('plain', 'x');
  const expected = await describeCollections(call);
  const chunks = new Exporter(store, 'cluster', new Uint8Array()).read();
  const header = (await chunks.next()).value;
  await call('ltrim', 'list', 5, 10);
  await call('del', 'zset', 'stream');
  await store.put('hash', 'a string');
  const { stdout, stderr } = await run(['import', '-', '--json'], header + (await text(chunks)));
  assert.deepEqual(JSON.parse(stdout || '0'), { keys: 8, skipped: 0 }, stderr);
  assert.deepEqual(await describeCollections(call), expected);
});

transferTest('an export and an import resume at the start of a collection', async ({ store, run, dir }) => {
  await store.put('a', 'x');
  await store.redis('rpush', 'list', ...LONG);
  const lines = (await run(['export'])).stdout.split(/(?<=\n)/);
  const truncated = lines.slice(0, 4).join('');
  assert.equal((await run(['import', '-'], lines.toSpliced(3, 1).join(''))).code, EXIT.failure);
  assert.equal((await run(['import', '-', '--resume', '4'], lines.join(''))).code, EXIT.usage);
  const failed = await run(['import', '-'], truncated);
  assert.equal((await run(['import', '-', '--resume', positionIn(failed.stderr)], lines.join(''))).code, EXIT.ok);
  assert.deepEqual(await store.redis('lrange', 'list', 0, -1), LONG);

  const path = join(dir, 'out');
  writeFileSync(`${path}.part`, truncated);
  assert.equal((await run(['export', path, '--resume'])).code, EXIT.ok);
  assert.deepEqual(
    readFileSync(path, 'utf8')
      .split(/(?<=\n)/)
      .slice(3, -1),
    lines.slice(2, -1),
  );
});

transferTest('the later line wins between a string and a collection, and reads show the type', async ({ run }) => {
  const set = { collection: 'set', elements: [['m']] };
  const lines = [
    { key: 'a', ...set },
    { key: 'a', value: 'v' },
    { key: 'b', value: 'v' },
    { key: 'b', ...set },
  ];
  await run(['import', '-'], lines.map((line) => `${JSON.stringify(line)}\n`).join(''));
  assert.equal((await run(['scan'])).stdout, 'a\tv\nb\t(set)\n');
  assert.equal((await run(['ttl', 'b'])).stdout, 'never\n');
  assert.match((await run(['get', 'b'])).stderr, /ERAFT_WRONG_TYPE/);
  // The output of a scan has no elements, so importing it would lose them.
  assert.equal((await run(['import', '-'], (await run(['scan', '--json'])).stdout)).code, EXIT.failure);
});

transferTest('a restore into a running cluster rewrites only the collections that differ', async ({ store, run }) => {
  const call = store.redis.bind(store);
  await fillCollections(call);
  const expected = await describeCollections(call);
  const backup = await buffer(store.backup());
  await call('lset', 'list', 1_050, 'changed');
  await call('xack', 'stream', 'workers', '1-1');
  await store.put('set', '');
  await call('rename', 'zset', 'other');
  const { stdout, stderr } = await run(['restore', '-', '--all', '--replace', '--json'], backup);
  const { created, overwritten, deleted, unchanged } = JSON.parse(stdout || '0');
  assert.deepEqual([created, overwritten, deleted, unchanged], [1, 3, 1, 3], stderr);
  assert.deepEqual(await describeCollections(call), expected);
});

transferTest('a restore stops writing a collection that another client changes', async ({ store }) => {
  await store.redis('rpush', 'saved/list', ...LONG);
  for (const writesBeforeChange of [0, 1, 2]) {
    let writes = 0;
    const writer: CollectionWriter = {
      async update(...args) {
        if (writes++ === writesBeforeChange) await store.redis('rpush', 'list', 'concurrent');
        return await KeyValueClient.redisCommandsOf(store).update(...args);
      },
    };
    const options = { prefix: 'list', replace: false, dryRun: false, nowMs: () => 0 };
    const restore = new RangeRestore(store.namespace('saved/'), store, writer, options);
    await restore.run();
    assert.deepEqual([restore.counts.conflicts, await store.redis('lindex', 'list', -1)], [1, 'concurrent']);
  }
});

transferTest('a stream with a long key can be imported from its export', async ({ store, run }) => {
  const key = 'k'.repeat(4_096);
  for (let i = 0; i < 10; i++)
    await store.redis('eval', "for i = 1, 100 do redis.call('xadd', KEYS[1], '*', 'n', i) end", 1, key);
  const { stdout } = await run(['export']);
  await store.delete(key);
  const { stderr } = await run(['import', '-'], stdout);
  assert.equal(await store.redis('xlen', key), 1_000, stderr);
});

transferTest('a group with more consumers than fit into a reply keeps its pending entries', async ({ store, run }) => {
  await store.redis('xadd', 's', '1-1', 'n', 1);
  await store.redis('xgroup', 'create', 's', 'g', 0);
  await store.redis('xreadgroup', 'group', 'g', 'ada', 'streams', 's', '>');
  await Promise.all(LONG.map((name) => store.redis('xgroup', 'createconsumer', 's', 'g', name.padEnd(1_500))));
  const { code, stdout, stderr } = await run(['export']);
  assert.equal(code, EXIT.ok, stderr);
  await store.delete('s');
  await run(['import', '-'], stdout);
  assert.deepEqual(await store.redis('xpending', 's', 'g'), [1, '1-1', '1-1', [['ada', '1']]]);
});

transferTest('reading a list fails if its elements shift between two pages', async ({ store }) => {
  await store.redis('rpush', 'list', ...LONG);
  for (const shift of [() => store.redis('lpop', 'list'), () => store.redis('lpush', 'list', 'new')]) {
    const pages = readAll(querySource(store, { key: Buffer.from('list'), collection: 'list' }));
    await pages.next();
    await shift();
    await assert.rejects(pages.next(), { code: 'ERAFT_CONFLICT' });
  }
});

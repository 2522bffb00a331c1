// Tests how the CLI exports, imports, restores and prints Redis collections.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buffer, text } from 'node:stream/consumers';
import { noCounts, RangeRestore } from '../../../ts/backup/restore/range-restore.js';
import { prefixRange } from '../../../ts/base/key-range.js';
import { EXIT } from '../../../ts/cli/exit.js';
import type { CollectionWriter } from '../../../ts/cli/transfer/collection-parts.js';
import { Exporter } from '../../../ts/cli/transfer/exporter.js';
import { KeyValueClient } from '../../../ts/client/key-value-client.js';
import { readAll } from '../../../ts/redis/client/elements.js';
import { querySource } from '../../../ts/redis/client/query.js';
import { describeCollections, fillCollections } from './sample-collections.js';
import { positionIn, transferTest } from './transfer.js';

/** The elements of a list that has three parts. */
const LONG = Array.from({ length: 2_100 }, (_, i) => `${i}`);

transferTest('an export has the collections of its snapshot, and an import replaces them', async ({ store, run }) => {
  const call = store.redis.bind(store);
  await store.cluster.split('m');
  await fillCollections(call);
  await store.put('plain', 'x');
  const expected = await describeCollections(call);
  const chunks = new Exporter(store, 'cluster', { prefix: Buffer.alloc(0) }).read();
  const header = (await chunks.next()).value;
  await call('ltrim', 'list', 5, 10);
  await call('del', 'zset', 'stream');
  await store.put('hash', 'a string');
  const { stdout, stderr } = await run(['import', '-', '--overwrite', '--json'], header + (await text(chunks)));
  assert.deepEqual(JSON.parse(stdout || '0'), { keys: 8, skipped: 0 }, stderr);
  assert.deepEqual(await describeCollections(call), expected);
});

transferTest('an export and an import resume at the start of a collection', async ({ store, run, dir }) => {
  await store.put('a', 'x');
  await store.redis('rpush', 'list', ...LONG);
  const lines = (await run(['export'])).stdout.split(/(?<=\n)/);
  // The lines are the header, the key 'a', the three parts of the list, and the trailer. `--resume` counts from 1.
  const truncated = lines.slice(0, 4).join('');
  assert.equal((await run(['import', '-', '--overwrite'], lines.toSpliced(3, 1).join(''))).code, EXIT.failure);
  assert.equal((await run(['import', '-', '--resume', '4'], lines.join(''))).code, EXIT.usage);
  const failed = await run(['import', '-', '--overwrite'], truncated);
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
  assert.equal((await run(['import', '-', '--overwrite'], (await run(['scan', '--json'])).stdout)).code, EXIT.failure);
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
    const options = {
      range: prefixRange(Buffer.from('list')),
      counts: noCounts(),
      replace: false,
      dryRun: false,
      nowMs: () => 0,
    };
    const restore = new RangeRestore(store.namespace('saved/'), store, writer, options);
    await restore.run();
    assert.deepEqual([options.counts.conflicts, await store.redis('lindex', 'list', -1)], [1, 'concurrent']);
  }
});

const I64_MAX = `'${2n ** 63n - 1n}'`;
const STREAM = "call('xadd', key, '1-1', 'n', 1) call('xgroup', 'create', key, 'g', 0)";
const DELIVER = `${STREAM} call('xreadgroup', 'group', 'g', 'ada', 'streams', key, '>')`;

/** Scripts that store data at the limits of what a shard accepts. */
const EXTREMES = {
  'a stream with the longest key': "for i = 1, 1000 do call('xadd', key:rep(4096), '*', 'n', i) end",
  'a sorted set with the longest key': "for i = 1, 1000 do call('zadd', key:rep(4096), i, i) end",
  'the largest elements': `local large = ('\\1'):rep(2 ^ 20 + 16000)
    call('rpush', 1, large, large, large) call('hset', 2, 'f', large) call('sadd', 3, large)
    call('zadd', 4, 'inf', large) call('xadd', 5, '*', 'f', large)`,
  'members with a long common prefix': "for i = 1, 12 do call('zadd', key, 0, ('x'):rep(499000) .. i) end",
  '36,000 groups': `${STREAM} for i = 1, 36000 do call('xgroup', 'create', key, i, 0) end`,
  'consumers with long names': `${DELIVER} for i = 1, 900 do call('xgroup', 'createconsumer', key, 'g', i .. ('c'):rep(4090)) end`,
  'the pending entry of a deleted message': `${DELIVER} call('xdel', key, '1-1')`,
  'the largest counters of a stream': `${DELIVER} call('xclaim', key, 'g', 'ada', 0, '1-1', 'retrycount', ${I64_MAX})
    call('xsetid', key, '1-1', 'entriesadded', ${I64_MAX}) call('xgroup', 'setid', key, 'g', 0, 'entriesread', ${I64_MAX})`,
  'the latest expiry': `call('set', 1, '') call('sadd', 2, '') for i = 1, 2 do call('pexpireat', i, ${I64_MAX}) end`,
};

for (const [name, script] of Object.entries(EXTREMES))
  transferTest(`export, import and restore preserve ${name}`, async ({ store, run }) => {
    await store.redis(['eval', `local call, key = redis.call, 'k' ${script}`, 0], { timeoutMs: 60_000 });
    const succeed = async (...args: Parameters<typeof run>): Promise<string> => {
      const { code, stdout, stderr } = await run(...args);
      assert.equal(code, EXIT.ok, stderr);
      return stdout;
    };
    const contentOf = (lines: string) => lines.slice(lines.indexOf('\n')).replaceAll(/"ttlMs":\d+/g, 'ttl');
    const exported = await succeed(['export']);
    const copies: Parameters<typeof run>[] = [
      [['import', '-'], exported],
      [['restore', '-', '--all', '--merge'], await buffer(store.backup())],
    ];
    for (const copy of copies) {
      await store.redis('eval', "redis.call('flushall')", 0);
      await succeed(...copy);
      assert.ok(contentOf(await succeed(['export'])) === contentOf(exported), copy[0][0]);
    }
  });

transferTest('a shard refuses what could not be exported and imported', async ({ store }) => {
  await store.redis('xgroup', 'create', 's', 'g', 0, 'mkstream');
  for (const words of [
    ['xgroup', 'create', 's', 'g'.repeat(4_097), 0],
    ['xgroup', 'createconsumer', 's', 'g', 'c'.repeat(4_097)],
    ['xadd', 's', '*', ...Array<string>(2 * 32_769).fill('')],
    ['zadd', 'z', 0, 'a'.padStart(600_000), 0, 'b'.padStart(600_000)],
  ] as const)
    await assert.rejects(store.redis(words), { code: 'ERAFT_REDIS', outcome: 'not-applied' });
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

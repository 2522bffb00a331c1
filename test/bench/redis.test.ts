// Tests `npm run bench:redis`, which compares eraft with Redis, as far as that is possible without a Redis server. In
// the name of a measured system, `-3` means three nodes, and `-resp` means that eraft is used through the Redis
// protocol.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BenchError } from '../../bench/lib/errors.js';
import { main } from '../../bench/redis/main.js';
import { parseRedisBenchmark } from '../../bench/redis/redis-tool.js';
import { buildRedisRow, renderRows } from '../../bench/redis/table.js';

const CSV = `"test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms","max_latency_ms"
"SET","112359.55","0.372","0.080","0.359","0.527","0.839","3.111"
`;

test('the CSV output of redis-benchmark is parsed by column name', () => {
  assert.deepEqual(parseRedisBenchmark(CSV), { opsPerSecond: 112359.55, p50Ms: 0.359, p99Ms: 0.839 });
  assert.deepEqual(parseRedisBenchmark(`WARNING: could not fetch server CONFIG\n${CSV}`).p50Ms, 0.359);
});

test('output that lacks the expected rows or columns is rejected', () => {
  for (const csv of ['', '"test","rps"\n', CSV.replace('p99_latency_ms', 'p98_latency_ms')]) {
    assert.throws(() => parseRedisBenchmark(csv), BenchError);
  }
});

test('a row has the ratios of one-node and three-node eraft to Redis', () => {
  const measuredAt = (opsPerSecond: number) => {
    const median = { opsPerSecond, p50Ms: 1, p99Ms: 2, cpuMicrosPerOp: 4 };
    return { median, rounds: [median] };
  };
  const measured = {
    eraft: measuredAt(300),
    'eraft-3': measuredAt(150),
    'eraft-resp': measuredAt(100),
    'eraft-3-resp': measuredAt(50),
    redis: measuredAt(200),
  };
  const row = buildRedisRow({ workload: 'put', pipeline: 16, keys: 10 }, /* connections */ 50, measured);
  assert.equal(row.ratios.eraft.opsPerSecond, 1.5);
  assert.equal(row.ratios['eraft-3'].opsPerSecond, 0.75);
  assert.equal(row.ratios['eraft-3-resp'].opsPerSecond, 0.25);
  // `50 × 16` is the number of connections times the pipeline depth.
  assert.match(renderRows([row]), /^put +50 × 16 +redis +200 /m);
  assert.match(renderRows([row]), /eraft-3 \/ redis +0\.750×/);
});

test('invalid options exit with code 2', async (t) => {
  t.mock.method(process.stderr, 'write', () => true);
  // An unknown workload, a value out of range and an unknown flag.
  for (const argv of [
    ['--only', 'incr'],
    ['--keys', '0'],
    ['--pipeline', '2'],
  ]) {
    assert.equal(await main(argv), 2, argv.join(' '));
  }
});

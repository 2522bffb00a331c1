import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LIMITS, MiB } from '../../../ts/base/limits.js';
import {
  checkMemoryBytes,
  defaultMemoryBytes,
  embeddedMemoryBytes,
  MEMORY_BYTES_MIN,
  memoryShares,
} from '../../../ts/base/memory-budget.js';
import { REQUEST_OVERHEAD_BYTES } from '../../../ts/kv/pending-request.js';
import { resolveNodeLimits } from '../../../ts/multiraft/options.js';
import { resolveServerLimits } from '../../../ts/server/limits.js';
import { resolveStorageTuning } from '../../../ts/storage/options.js';

const memory = (machineMiB: number, limitMiB?: number) => ({
  machineBytes: machineMiB * MiB,
  limitBytes: limitMiB && limitMiB * MiB,
});

test('the shares of every budget add up to it, and hold the largest request', () => {
  for (let budget = MEMORY_BYTES_MIN; budget < 2 ** 40; budget = Math.ceil(budget * 1.05)) {
    const shares = memoryShares(budget);
    assert.equal(
      Object.values(shares).reduce((a, b) => a + b),
      budget,
    );
    assert.ok(shares.cache >= 8 * MiB, `${budget}`);
    const largest = LIMITS.clientFrameBytesMax + REQUEST_OVERHEAD_BYTES;
    for (const name of ['writes', 'reads', 'parkedReads', 'lockWaits', 'leaderWaits', 'watches'] as const)
      assert.ok(shares[name] >= largest, name);
    // An HTTP body arrives in parts, and must leave as much free as it holds.
    assert.ok(shares.requests >= 2 * largest);
    // Client writes, including the minimums of shards, cannot fill the queue of the WAL.
    assert.ok(shares.logQueue > 1.25 * shares.writes);
  }
});

test('only caches and queues differ between the smallest and a large budget', () => {
  const settingsOf = (budget: number): Record<string, number> => ({
    ...resolveStorageTuning(budget),
    ...resolveNodeLimits(budget),
    ...resolveServerLimits(budget),
  });
  const [small, large] = [settingsOf(MEMORY_BYTES_MIN), settingsOf(2 ** 36)];
  // Before you add a name here, make sure that it cannot affect the result of a command.
  assert.deepEqual(
    Object.keys(small).filter((name) => small[name] !== large[name]),
    [
      ...['tailBytes', 'cacheBytes', 'memtableBytes', 'queueBytesMax', 'resultsBytesMax', 'responsesBytesMax'],
      ...['peerQueueBytesMax', 'inflightBytesMax'],
      ...['bytesInFlightTotalMax', 'unreadBytesTotalMax', 'anonymousBytesTotalMax', 'redisBytesTotalMax'],
    ],
  );
});

for (const [available, server, eachOfThree, embedded] of [
  [memory(1024), 256, 256, 256],
  [memory(8192), 1024, 341, 512],
  [memory(65_536), 8192, 2730, 1024],
  [memory(65_536, 2048), 1024, 341, 512],
  [memory(65_536, 300), 256, 256, 256],
] as const) {
  test(`the default budgets with ${JSON.stringify(available)}`, () => {
    const budgets = [
      defaultMemoryBytes(1, available),
      defaultMemoryBytes(3, available),
      embeddedMemoryBytes(available),
    ];
    assert.deepEqual(
      budgets.map((bytes) => bytes / MiB),
      [server, eachOfThree, embedded],
    );
  });
}

for (const [budgetMiB, available, expected] of [
  [255, memory(8192), 'an error'],
  [Number.NaN, memory(8192), 'an error'],
  [256, memory(8192, 320), 'nothing'],
  [256, memory(8192, 200), 'a warning'],
  [256, memory(8192, 100), 'an error'],
  [1024, memory(8192, 1024), 'a warning'],
  [1025, memory(8192, 1024), 'an error'],
  [9000, memory(8192), 'an error'],
] as const) {
  test(`a budget of ${budgetMiB} MiB with ${JSON.stringify(available)} causes ${expected}`, () => {
    const check = () => checkMemoryBytes(budgetMiB * MiB, available);
    if (expected === 'an error') assert.throws(check, { code: 'ERAFT_CONFIG', message: /memoryBytes/ });
    else assert.equal(check() !== undefined, expected === 'a warning');
  });
}

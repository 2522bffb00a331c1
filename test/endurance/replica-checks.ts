// The consistency checks of the endurance test. Background checks also run under the faults. A node logs a mismatch
// that they find as an error, which fails the test.
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import type { Client } from '../../ts/client.js';
import type { Report } from './report.js';
import { SHARD_PREFIXES } from './workloads.js';

/** A check is incomplete if it meets a replica that is being moved. */
const ATTEMPTS_MAX = 5;
const RETRY_MS = 3_000;

/** Asserts that all replicas of every shard, and of the meta group, report the same digest. */
export async function compareReplicas({ cluster }: Client, report: Report): Promise<void> {
  const checks = await cluster.check();
  assert.equal(checks.length, SHARD_PREFIXES.length + 1);
  const indexes: number[] = [];
  for (let check of checks) {
    for (let attempt = 1; check.outcome === 'incomplete' && attempt < ATTEMPTS_MAX; attempt++) {
      report.log(`  repeating ${JSON.stringify(check)}`);
      await delay(RETRY_MS);
      [check = check] = await cluster.check({ shard: check.shard });
    }
    const digests = check.replicas.flatMap(({ digest }) => digest ?? []);
    assert.ok(
      check.outcome === 'consistent' && digests.length >= 3 && new Set(digests).size === 1,
      JSON.stringify(check),
    );
    report.count('replica digests compared', digests.length);
    indexes.push(check.index ?? 0);
  }
  report.log(`  ${checks.length} groups are consistent, at the indexes ${indexes.join(', ')}`);
}

/** Waits until the cluster has, without a request, completed a check of each group that began after `sinceMs`. */
export async function waitForBackgroundChecks(client: Client, sinceMs: number): Promise<void> {
  for (; ; await delay(RETRY_MS)) {
    const { consistency } = await client.status();
    assert.deepEqual(consistency?.mismatches, []);
    if ((consistency?.checkedAtMs ?? 0) > sinceMs) return;
  }
}

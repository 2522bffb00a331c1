// Checks that no node serves a stale read under a read lease. A `Client` prefers leaders and leaves a faulty node, so
// these readers use Redis connections, which stay on their node even while it is partitioned or frozen.
import assert from 'node:assert/strict';
import { Redis } from 'ioredis';
import { eventually } from '../support/eventually.js';
import { type EnduranceCluster, HOST } from './cluster.js';
import type { Loops } from './loops.js';
import { redisErrorHandler } from './redis-errors.js';
import type { Report } from './report.js';
import { COUNTER_KEYS } from './workloads.js';
import type { WriteCounts } from './write-counts.js';

export const READ_LEASE_MS = 500;
/** Short enough to keep a lease in use, so that it is renewed. */
const PAUSE_MS = 150;
const REDIS_OPTIONS = {
  // A short timeout keeps the reader sending, so that a frozen node has a recent read to serve as soon as it resumes.
  commandTimeout: 2_000,
  enableOfflineQueue: false,
  autoResendUnfulfilledCommands: false,
  maxRetriesPerRequest: null,
  enableReadyCheck: false,
  disableClientInfo: true,
};

/** Each counter has its own connection to each node, so that a read that waits for a leader delays no other. */
export function startLeaseReaders(cluster: EnduranceCluster, loops: Loops, counts: WriteCounts, report: Report): void {
  const onError = redisErrorHandler(report, 'lease readers');
  for (const key of COUNTER_KEYS) {
    let highestRead = 0;
    for (const machine of cluster.machines) {
      const redis = new Redis(machine.redisPort, HOST, { ...REDIS_OPTIONS, tls: cluster.tls }).on('error', onError);
      const read = async (): Promise<void> => {
        const min = Math.max(counts.of(key).acknowledged, highestRead);
        const value = await redis.get(key).then(Number, onError);
        if (value === undefined) return;
        const max = counts.of(key).started;
        assert.ok(min <= value && value <= max, `node ${machine.id} read ${key} = ${value}, expected ${min} to ${max}`);
        highestRead = Math.max(highestRead, value);
        report.count('reads checked for staleness');
      };
      loops.start('read', read, PAUSE_MS);
    }
  }
}

/** Asserts that every node serves reads under a lease, and that followers hold leases too. */
export async function assertLeasesAreUsed(cluster: EnduranceCluster, report: Report): Promise<void> {
  const ofAllNodes = (name: string) => Promise.all(cluster.machines.map((machine) => cluster.metric(machine, name)));
  const readsBefore = await ofAllNodes('eraft_lease_reads_total');
  await eventually(async () => {
    const [reads, held] = [await ofAllNodes('eraft_lease_reads_total'), await ofAllNodes('eraft_read_leases_held')];
    const summary = `by node, ${held.join(', ')} leases are held and ${reads.join(', ')} keys were read under a lease`;
    const allNodesRead = reads.every((count, i) => count > (readsBefore[i] ?? 0));
    const leaderCount = COUNTER_KEYS.length + 1; // one per shard, and that of the meta group
    assert.ok(allNodesRead && held.reduce((sum, count) => sum + count) > leaderCount, summary);
    report.log(`  ${summary}`);
  });
}

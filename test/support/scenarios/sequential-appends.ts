// The workload of the tests Speed3A and Speed3B in MIT's distributed systems course 6.824: the sequential requests of
// one client must not wait for a Raft tick.
import assert from 'node:assert/strict';
import type { KvNodeOptions } from '../../../ts/kv/kv-node.js';
import { RaftHarness } from '../simulated/raft-harness.js';
import { Clerk } from './clerk.js';

const APPENDS = 1_000;
/** Allows for round trips on the simulated network, and for disk writes. */
const APPEND_MS_MAX = 5;

/** Runs the appends and asserts their average latency. Returns whether the leader's log was compacted. */
export async function appendSequentially(
  seed: number,
  options: Partial<KvNodeOptions> = {},
): Promise<{ compacted: boolean }> {
  await using harness = await RaftHarness.open({ seed, replicas: 3, options });
  const clerk = new Clerk(harness);
  clerk.call({ op: 'get', key: 'x' });
  const start = harness.now;
  let expected = '';
  for (let i = 0; i < APPENDS; i++) {
    clerk.call({ op: 'append', key: 'x', value: `x 0 ${i} y` });
    expected += `x 0 ${i} y`;
  }
  assert.ok(harness.now - start < APPENDS * APPEND_MS_MAX, `${harness.now - start} ms`);
  assert.equal(clerk.call({ op: 'get', key: 'x' }), expected);
  return { compacted: harness.raft(harness.waitForLeader()).firstIndex > 1 };
}

// Thrifty replication across the groups of a node: which followers are deferred, and for how long.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CoalescingTimer } from '../../../ts/multiraft/coalescing-timer.js';
import { DeferredFlush, SharedDeferrals } from '../../../ts/multiraft/peers/deferred-followers.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';
import { TestCluster } from '../raft/harness.js';

/** Proposes an entry on replica 1, and returns the followers that receive it at once. */
function propose(group: TestCluster): number[] {
  group.replica(1).propose('x');
  group.turn(1);
  return [2, 3].filter((id) => (group.links.get(`1->${id}`)?.length ?? 0) > 0);
}

/** Returns a group whose last quorum included replica 2, after another group has formed one with replica 3. */
function groupWithOutdatedQuorum(prepare?: (group: TestCluster) => void): TestCluster {
  const options = { voters: [1, 2, 3], isThrifty: () => true, sharedDeferral: new SharedDeferrals().get };
  const [group, other] = [new TestCluster(options), new TestCluster(options)];
  for (const cluster of [group, other]) {
    cluster.elect(1);
    cluster.raft(1).flushDeferred();
    cluster.turn(1);
    cluster.stabilize();
  }
  prepare?.(group);
  other.raft(1).flushDeferred();
  propose(other);
  other.deliver(1, 3);
  other.deliver(3, 1);
  return group;
}

test('a group uses the latest quorum of the groups on the same nodes', () => {
  assert.deepEqual(propose(groupWithOutdatedQuorum()), [3]);
});

test("a group does not use another group's quorum if its own follower there lags", () => {
  assert.ok(propose(groupWithOutdatedQuorum((group) => group.raft(1).onUnreachable(3))).includes(2));
});

const COMMITTED = { awaitsQuorum: false, commit: 7, lastIndex: 7 };

/** Returns, for each leader, the number of `followerDelayMs` periods until it sends to its deferred followers. */
function periodsUntilFlush(states: readonly (typeof COMMITTED)[]): number[] {
  const delayMs = 100;
  const time = new VirtualTime();
  const clock = new ProcessClock(time);
  const start = clock.now();
  const timers = { deferredFollower: new CoalescingTimer(clock), followerBacklog: new CoalescingTimer(clock) };
  const periods: number[] = [];
  for (const [i, state] of states.entries()) {
    const flushDeferred = () => {
      periods[i] ??= Math.round((clock.now() - start) / delayMs);
    };
    const flush = new DeferredFlush({ ...state, hasDeferred: true, flushDeferred }, timers, delayMs, () => undefined);
    flush.schedule();
  }
  time.runTo(20 * delayMs);
  return periods;
}

test('committed entries are deferred for longer only while many groups are busy', () => {
  assert.deepEqual(periodsUntilFlush(Array(3).fill(COMMITTED)), [1, 1, 1]);
  assert.deepEqual(periodsUntilFlush(Array(4).fill(COMMITTED)), [9, 9, 9, 9]);
});

test('with many busy groups, a write or read without a quorum waits at most two periods', () => {
  const read = { ...COMMITTED, awaitsQuorum: true };
  const write = { ...read, lastIndex: 8 };
  assert.deepEqual(periodsUntilFlush([read, write, write, write, write]), [1, 2, 2, 2, 2]);
});

// How a member ends the digests and archives that its leader has requested, when they cannot succeed.
import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { SILENT_LOGGER } from '../../../ts/base/logger.js';
import { LocalTasks } from '../../../ts/multiraft/consistency/local-tasks.js';
import { RequestTags } from '../../../ts/multiraft/request-tags.js';
import type { Scheduler } from '../../../ts/multiraft/scheduler.js';
import type { ReplicaTaskRequest } from '../../../ts/proto/control-messages.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';
import type { SnapshotStore } from '../../../ts/storage/index.js';

const INDEX = 7;
const REQUEST: ReplicaTaskRequest = {
  ...{ type: 'replicaTask', group: 1, term: 3, id: 5 },
  ...{ task: 'digest', index: INDEX, isUrgent: true },
};

/** A member whose replica reaches the index, and whose storage responds, only when the test says so. */
function setUp() {
  const time = new VirtualTime();
  const tags = new RequestTags();
  const replica = {
    damage: { isIntact: true },
    stopApplyingAt: mock.fn((_index: number, _onReached: () => void) => undefined),
    cancelApplyStop: mock.fn(),
  };
  const snapshots = { startDigest: () => INDEX, advanceDigest: mock.fn(), stopDigest: mock.fn(), archive: mock.fn() };
  const reports: string[] = [];
  const tasks = new LocalTasks({
    snapshots: snapshots as unknown as SnapshotStore,
    tags,
    clock: new ProcessClock(time),
    logger: SILENT_LOGGER,
    scheduler: { find: () => replica, scheduleQuietly: () => undefined } as unknown as Scheduler,
    sendReport: (_, { id, status }) => reports.push(`${id} ${status.kind}`),
    fail: assert.ifError,
  });
  const reachIndex = () => replica.stopApplyingAt.mock.calls.at(-1)?.arguments[1]();
  /** Lets time pass, while the leader repeats its request every second. */
  const pollFor = (ms: number): void => {
    for (const end = time.now() + ms; time.now() < end; time.runTo(time.now() + 1_000)) {
      tasks.onRequest(2, REQUEST);
      tasks.tick(time.now());
    }
  };
  return { tasks, tags, replica, snapshots, reports, reachIndex, pollFor };
}

test('a delayed request does not replace a later task', () => {
  const { tasks, replica, reports } = setUp();
  for (const earlier of [{}, { id: 4 }, { term: 2, id: 6 }]) tasks.onRequest(2, { ...REQUEST, ...earlier });
  assert.deepEqual([reports, replica.stopApplyingAt.mock.callCount()], [['5 running'], 1]);
});

test('a damaged replica starts no digest, and ends the one in progress', () => {
  const { tasks, replica, snapshots, reports, reachIndex } = setUp();
  tasks.onRequest(2, REQUEST);
  reachIndex();
  replica.damage.isIntact = false;
  tasks.tick(0);
  tasks.onRequest(2, { ...REQUEST, id: 6 });
  assert.deepEqual([reports, snapshots.stopDigest.mock.callCount()], [['5 running', '5 failed', '6 failed'], 1]);
});

test('a digest fails if its replica does not reach the index in time, and the replica then applies past it', () => {
  const { replica, reports, pollFor } = setUp();
  pollFor(30_000);
  assert.deepEqual([reports.at(-1), replica.cancelApplyStop.mock.callCount()], ['5 running', 0]);
  pollFor(2_000);
  assert.deepEqual([reports.at(-1), replica.cancelApplyStop.mock.callCount()], ['5 failed', 1]);
});

test('a digest fails if the disk does not respond, and a late response does not change that', () => {
  const { tasks, tags, snapshots, reports, reachIndex, pollFor } = setUp();
  tasks.onRequest(2, REQUEST);
  reachIndex();
  pollFor(32_000);
  const [, tag] = snapshots.advanceDigest.mock.calls[0]?.arguments ?? [];
  tags.release(tag)?.(undefined, Buffer.from('ab'), 0, 2);
  pollFor(1_000);
  assert.deepEqual([reports.at(-1), snapshots.stopDigest.mock.callCount()], ['5 failed', 1]);
});

test('an archive that cannot be written is reported as failed', () => {
  const { tasks, tags, reports } = setUp();
  tasks.onRequest(2, { ...REQUEST, task: 'archive' });
  tags.failAll(new EraftError('ERAFT_DISK_FULL', 'injected'));
  assert.deepEqual(reports, ['5 running', '5 failed']);
});

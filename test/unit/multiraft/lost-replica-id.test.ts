// Damage to the log can expose the configuration of a replica that was deleted before its successor was created.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { emptyRecovery } from '../../../ts/multiraft/raft-recovery.js';
import { ReplicaLifecycle, type ReplicaLifecycleOptions } from '../../../ts/multiraft/shards/lifecycle.js';
import { encodeGroupConf, ROLE } from '../../../ts/proto/group-conf.js';
import { makeReplicaId } from '../../../ts/proto/replica-ids.js';
import type { Message } from '../../../ts/raft/messages.js';
import { holdMessages, open, replicaOf } from '../../support/scenarios/store-damage.js';

const [NODE, PEER, GROUP] = [5, 2, 3];
const [PREDECESSOR, SUCCESSOR, REPLACEMENT] = [makeReplicaId(NODE, 1), makeReplicaId(NODE, 3), makeReplicaId(NODE, 4)];

function openDamaged(onDelete: (replicaId: number) => void): ReplicaLifecycle {
  const members = new Map([[PREDECESSOR, { directoryId: null, role: ROLE.voter }]]);
  const conf = encodeGroupConf({ members, voters: 1, nextId: SUCCESSOR, level: { number: 1, since: '0.1.0' } });
  const lifecycle = new ReplicaLifecycle({
    nodeId: NODE,
    clock: { now: () => 0 },
    random: () => 0,
    tags: { register: () => 0 },
    stateMachine: { keyRange: () => null },
    storage: {
      tombstones: () => [{ group: GROUP, replicaId: PREDECESSOR }],
      recoveredGroups: () => [{ ...emptyRecovery(GROUP), conf, damaged: {} }],
      damage: { record: () => ({ reason: null, conflicts: {} }) },
      removeReplica: (_: number, replicaId: number) => onDelete(replicaId),
    },
  } as unknown as ReplicaLifecycleOptions);
  lifecycle.open();
  return lifecycle;
}

test('a lost replica learns its id from a removal notice, and is deleted only once that id is removed', () => {
  const deleted: number[] = [];
  const lifecycle = openDamaged((replicaId) => deleted.push(replicaId));
  const notify = (replica: number, successor: number): void =>
    lifecycle.onControlMessage(PEER, { type: 'replicaRemoved', group: GROUP, replica, successor });
  // A former leader still addresses a learner that this node has never created.
  lifecycle.onUnknownReplica(PEER, GROUP, { type: 'heartbeat', to: makeReplicaId(NODE, 2) } as Message);
  notify(PREDECESSOR, SUCCESSOR);
  assert.equal(deleted.length, 0);
  notify(SUCCESSOR, REPLACEMENT);
  assert.deepEqual(deleted, [SUCCESSOR]);
});

test('a request to create the successor does not delete the data of a lost replica', () => {
  const lifecycle = openDamaged(() => assert.fail('the replica was deleted'));
  const request = { group: GROUP, replica: SUCCESSOR, isVoter: true, index: 1, conf: '', start: '' };
  lifecycle.onControlMessage(PEER, { type: 'createReplica', ...request });
  assert.deepEqual(lifecycle.lostGroups, [GROUP]);
});

test('only a leader with a quorum reports the removal of a lost replica', async (t) => {
  await using harness = await open(1, { splits: '5' });
  const { replicaId: replica } = replicaOf(harness, 3, GROUP);
  await harness.runUntilDone(harness.cluster.move(GROUP, [1, 2], { force: true }));
  const ticks = t.mock.method(ReplicaLifecycle.prototype, 'tick').mock;
  await harness.runFor(5_000);
  const lifecycles = new Set(ticks.calls.map((call) => call.this as ReplicaLifecycle));
  const countNotices = async (): Promise<number> => {
    using notices = holdMessages(({ type }) => type === 'replicaRemoved');
    for (const lifecycle of lifecycles) lifecycle.onControlMessage(3, { type: 'replicaLost', group: GROUP, replica });
    await harness.runFor(2_000);
    return notices.count();
  };
  assert.equal(await countNotices(), 1);
  harness.sim.node(replicaOf(harness, 1, GROUP).role === 'leader' ? 2 : 1).clock?.pause();
  assert.equal(await countNotices(), 0);
});

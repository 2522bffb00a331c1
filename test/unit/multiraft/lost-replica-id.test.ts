// Damage to the log can expose the configuration of a replica that was deleted before its successor was created.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { emptyRecovery } from '../../../ts/multiraft/raft-recovery.js';
import { ReplicaLifecycle, type ReplicaLifecycleOptions } from '../../../ts/multiraft/shards/lifecycle.js';
import { encodeGroupConf } from '../../../ts/proto/group-conf.js';
import { makeReplicaId } from '../../../ts/proto/replica-ids.js';
import type { Message } from '../../../ts/raft/messages.js';

const [NODE, PEER, GROUP] = [5, 2, 3];
const [PREDECESSOR, SUCCESSOR, REPLACEMENT] = [makeReplicaId(NODE, 1), makeReplicaId(NODE, 2), makeReplicaId(NODE, 3)];

function openDamaged(onDelete: (replicaId: number) => void): ReplicaLifecycle {
  const members = new Map([[PREDECESSOR, { directoryId: null, role: 1 }]]);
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

for (const source of ['heartbeat', 'removal notice'])
  test(`a lost replica learns its id from a ${source}, and is deleted only once that id is removed`, () => {
    const deleted: number[] = [];
    const lifecycle = openDamaged((replicaId) => deleted.push(replicaId));
    const notify = (replica: number, successor: number | undefined): void =>
      lifecycle.onControlMessage(PEER, { type: 'replicaRemoved', group: GROUP, replica, successor });
    if (source === 'heartbeat') lifecycle.onUnknownReplica(PEER, GROUP, { type: source, to: SUCCESSOR } as Message);
    notify(PREDECESSOR, source === 'heartbeat' ? undefined : SUCCESSOR);
    assert.equal(deleted.length, 0);
    notify(SUCCESSOR, REPLACEMENT);
    assert.deepEqual(deleted, [SUCCESSOR]);
  });

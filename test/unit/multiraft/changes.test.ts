// How a leader turns a membership request into a target configuration, or rejects it. `applyChange` returns null if the
// request must wait. A member's `directoryId`, the id of its data directory, is null until the node has run once.
// `nextId` is the next unused node id.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MembershipChanges } from '../../../ts/multiraft/membership/change-queue.js';
import { applyChange } from '../../../ts/multiraft/membership/changes.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { confStateOf, type GroupConf, initialConf, ROLE } from '../../../ts/proto/group-conf.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors } from '../../support/messages.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

/** Voters 1, 2 and 3, and the learner 4. */
const conf: GroupConf = {
  ...initialConf([1, 2, 3]),
  members: new Map(
    [1, 2, 3, 4].map((id) => [
      id,
      { directoryId: `${id}`, role: id < 4 ? ROLE.voter : ROLE.learner, address: undefined },
    ]),
  ),
  nextId: 5,
};

/**
 * Returns the voters after node `id` is replaced by `replacement`, or null if the request must wait. The remaining
 * arguments are the nodes that are down.
 */
function replace(id: number, replacement: number, ...unreachable: readonly number[]): readonly number[] | null {
  const peerState = {
    labelsOf: () => ({}),
    isConnected: (memberId: number) => !unreachable.includes(memberId),
    isCaughtUp: (memberId: number) => !unreachable.includes(memberId),
  };
  const result = applyChange(conf, { type: 'replace', id, by: replacement }, peerState);
  return result && [...result.members].filter(([, { role }]) => role === ROLE.voter).map(([memberId]) => memberId);
}

test('replacing a running node with an unreachable node or a voter is rejected, with a hint to swap the arguments', () => {
  assert.deepEqual(replace(3, 4, 3), [1, 2, 4]);
  assert.deepEqual(replace(3, 4), [1, 2, 4], 'a node can be replaced while it is still running');
  const swappedArgumentsError = { code: 'ERAFT_BAD_REQUEST', message: /eraft node replace 3 4/ };
  assert.throws(() => replace(4, 3, 3), swappedArgumentsError);
  assert.throws(() => replace(4, 3), swappedArgumentsError);
  assert.throws(() => replace(2, 3, 3), { code: 'ERAFT_BAD_REQUEST', message: /eraft node replace 3 2/ });
  assert.equal(replace(3, 4, 4), null, 'the request waits while the replacement is not connected yet');
  assert.equal(replace(3, 4, 3, 4), null, 'the request waits if neither node is running');
});

test('a running node can be replaced after a vote has moved to its replacement', () => {
  const members = new Map(
    [1, 2, 3, 4, 5].map((id) => [
      id,
      { directoryId: `${id}`, role: [2, 5].includes(id) ? ROLE.learner : ROLE.voter, address: undefined },
    ]),
  );
  const afterReplace = (id: number, by: number, unreachable = 0): string => {
    const isUp = (member: number): boolean => member !== unreachable;
    const view = { labelsOf: () => ({}), isConnected: isUp, isCaughtUp: isUp };
    const { voters, learners } = confStateOf(
      applyChange({ ...conf, members, nextId: 6 }, { type: 'replace', id, by }, view) ?? assert.fail('must not wait'),
    );
    return `${voters} + ${learners}`;
  };
  assert.equal(afterReplace(2, 4), '1,3,4 + 5');
  assert.equal(afterReplace(2, 5), '1,3,4 + 5');
  assert.equal(afterReplace(3, 4), '1,2,4 + 5');
  assert.throws(() => afterReplace(4, 2, 2), { code: 'ERAFT_BAD_REQUEST' });
  assert.throws(() => afterReplace(2, 4, 4), { code: 'ERAFT_BAD_REQUEST' });
  assert.throws(() => replace(1, 2, 4), { code: 'ERAFT_BAD_REQUEST' }, 'no learner could take over the vote');
});

test('removing the only voter promotes a learner once it has caught up, and fails if there is no learner', () => {
  const role = (id: number): number => (id === 3 ? ROLE.voter : ROLE.learner);
  const members = new Map([3, 4, 5].map((id) => [id, { directoryId: `${id}`, role: role(id), address: undefined }]));
  const removeOnlyVoter = (...caughtUp: readonly number[]): unknown => {
    const peerState = {
      labelsOf: () => ({}),
      isConnected: () => true,
      isCaughtUp: (id: number) => caughtUp.includes(id),
    };
    const result = applyChange({ ...conf, members, nextId: 6 }, { type: 'remove', id: 3, force: true }, peerState);
    return result && [...result.members].map(([id, member]) => [id, member.role]);
  };
  assert.equal(removeOnlyVoter(), null);
  assert.deepEqual(removeOnlyVoter(5), [
    [4, ROLE.learner],
    [5, ROLE.voter],
  ]);
  const singleMember = { ...conf, members: new Map([...members].slice(0, 1)) };
  const peerState = { labelsOf: () => ({}), isConnected: () => true, isCaughtUp: () => true };
  assert.throws(() => applyChange(singleMember, { type: 'remove', id: 3, force: true }, peerState), {
    code: 'ERAFT_BAD_REQUEST',
  });
});

test('a shard does not move to a set of nodes without a reachable quorum, even if they are caught up', () => {
  // Returns the members after the shard moves to `nodes`, or null if the request must wait.
  const place = (nodes: readonly number[], ...unreachable: readonly number[]): readonly number[] | null => {
    const peerState = {
      labelsOf: () => ({}),
      isConnected: (id: number) => !unreachable.includes(id),
      isCaughtUp: () => true,
    };
    const result = applyChange(conf, { type: 'place', nodes }, peerState);
    return result && [...result.members.keys()];
  };
  assert.deepEqual(place([3]), [3]);
  assert.equal(place([3], 3), null, 'the group would have no quorum');
  assert.equal(place([2, 3], 3), null);
  assert.deepEqual(place([1, 2, 4], 2), [1, 2, 4]);
});

test('a removal fails with an error that names the nodes if another initial node has never started', () => {
  const peerState = { labelsOf: () => ({}), isConnected: (id: number) => id < 4, isCaughtUp: (id: number) => id < 4 };
  const confWithStartedNodes = (...started: readonly number[]): GroupConf => {
    const { members, ...rest } = initialConf([1, 2, 3, 4, 5]);
    return {
      ...rest,
      members: new Map([...members].map(([id, m]) => [id, started.includes(id) ? { ...m, directoryId: `${id}` } : m])),
    };
  };
  const remove = (conf: GroupConf, id: number): GroupConf | null =>
    applyChange(conf, { type: 'remove', id, force: true }, peerState);
  // Matches an error with this code whose message names nodes 4 and 5, and equals the labelled text in changes.golden.
  const bothUnstartedError = goldenError('two replicas have never run', 'ERAFT_UNAVAILABLE', { mentions: [4, 5] });
  assert.throws(() => remove(confWithStartedNodes(1, 2, 3), 4), bothUnstartedError);
  assert.throws(() => remove(confWithStartedNodes(1, 2, 3), 5), bothUnstartedError);
  assert.throws(
    () => remove(confWithStartedNodes(1, 2, 3, 4), 4),
    goldenError('one replica has never run', 'ERAFT_UNAVAILABLE', { mentions: [5] }),
  );
  const remaining = remove(confWithStartedNodes(1, 2, 3, 4), 5);
  assert.deepEqual([...(remaining?.members.keys() ?? [])], [1, 2, 3, 4]);
});

test('a change that Raft cannot begin yet stays queued, and does not delay the next change', () => {
  const peerState = { labelsOf: () => ({}), isConnected: () => true, isCaughtUp: () => true };
  const changes = new MembershipChanges(META_GROUP);
  for (const id of [3, 4])
    changes.request({ type: 'remove', id, force: true }, /* isWanted */ () => true, assert.ifError);
  // Returns the members of the next configuration to propose. `canBegin` stands in for Raft's check of a target
  // configuration.
  const membersAfterNext = (canBegin: (target: GroupConf) => boolean): number[] => [
    ...(changes.next(conf, peerState, canBegin)?.members.keys() ?? []),
  ];
  assert.deepEqual(
    membersAfterNext(({ members }) => members.has(3)),
    [1, 2, 3],
  );
  assert.deepEqual(
    membersAfterNext(() => true),
    [1, 2, 4],
  );
});

const ALL_UP = { labelsOf: () => ({}), isConnected: () => true, isCaughtUp: () => true };

/** Returns the members after a new node has asked to join. */
function join(before: GroupConf, fields: { readonly id?: number; readonly isRetry?: boolean } = {}): number[] {
  const node = { directoryId: 'new', address: 'new:1', version: '1.0.0', levelMin: 1, levelMax: 99, isRetry: false };
  const after = applyChange(before, { type: 'join', ...node, hostsShards: () => false, ...fields }, ALL_UP);
  return [...(after?.members.keys() ?? [])];
}

test('a node that was removed while it joined cannot join again with the same data directory', () => {
  assert.deepEqual(join(conf), [1, 2, 3, 4, 5]);
  assert.throws(() => join(conf, { isRetry: true }), { code: 'ERAFT_IDENTITY_MISMATCH' });
});

test('no node joins while a node of the initial cluster has never run', () => {
  const members = new Map(conf.members).set(3, { directoryId: null, role: ROLE.voter });
  assert.throws(() => join({ ...conf, members }), { code: 'ERAFT_UNAVAILABLE' });
});

test('a node joins only under the next unused id, whichever id its certificate names', () => {
  const afterRemoval = { ...conf, nextId: 6 };
  assert.deepEqual(join(afterRemoval, { id: 6 }), [1, 2, 3, 4, 6]);
  for (const id of [4, 5]) assert.throws(() => join(afterRemoval, { id }), { code: 'ERAFT_TLS' });
  assert.throws(() => join(afterRemoval, { id: 7 }), { code: 'ERAFT_UNAVAILABLE' });
});

test('a vote does not move to a learner that has fallen behind', () => {
  const moveVote = { type: 'moveVote', from: 3, to: 4 } as const;
  assert.equal(applyChange(conf, moveVote, { ...ALL_UP, isCaughtUp: (id) => id !== 4 }), null);
  assert.deepEqual(confStateOf(applyChange(conf, moveVote, ALL_UP) ?? conf).voters, [1, 2, 4]);
});

test('the only voter of a shard is not dropped, even if its replica is reported as lost', () => {
  const drop = (before: GroupConf, replica: number) => applyChange(before, { type: 'drop', replica }, ALL_UP) ?? conf;
  const withOneVoter = drop(drop(conf, 1), 2);
  assert.deepEqual(confStateOf(withOneVoter).voters, [3]);
  assert.throws(() => drop(withOneVoter, 3), { code: 'ERAFT_BAD_REQUEST' });
});

test('a node does not start to leave if its successor is leaving too', () => {
  const decommission = { replacement: undefined, isForced: false };
  const members = new Map(conf.members).set(4, { directoryId: '4', role: ROLE.learner, decommission });
  const removal = { type: 'replace', id: 3, by: 4, force: true } as const;
  const change = { type: 'decommission', removal, hostsShards: () => true, checkShards: () => true } as const;
  assert.equal(applyChange(conf, change, ALL_UP)?.members.get(3)?.decommission?.replacement, 4);
  assert.throws(() => applyChange({ ...conf, members }, change, ALL_UP), { code: 'ERAFT_BAD_REQUEST' });
});

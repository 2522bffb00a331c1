// How a leader turns a membership request into a target configuration, or rejects it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MembershipChanges, applyChange } from '../../ts/host/members/changes.js';
import { initialConf, type GroupConf, ROLE } from '../../ts/proto/group-conf.js';
import { goldenFile } from '../support/golden.js';
import { goldenErrors } from '../support/messages.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

/** Voters 1, 2 and 3, and the learner 4. */
const conf: GroupConf = {
  ...initialConf([1, 2, 3]),
  members: new Map(
    [1, 2, 3, 4].map((id) => [id, { uid: `${id}`, role: id < 4 ? ROLE.voter : ROLE.learner, address: '' }]),
  ),
  nextId: 5,
};

function replace(id: number, by: number, ...away: readonly number[]): readonly number[] | null {
  const view = { isConnected: (one: number) => !away.includes(one), isCaughtUp: (one: number) => !away.includes(one) };
  const found = applyChange(conf, { type: 'replace', id, by }, view);
  return found && [...found.members].filter(([, { role }]) => role === ROLE.voter).map(([one]) => one);
}

test('replacing a running node with an unreachable node or a voter is rejected, with a hint to swap the arguments', () => {
  assert.deepEqual(replace(3, 4, 3), [1, 2, 4]);
  assert.deepEqual(replace(3, 4), [1, 2, 4], 'a node can be replaced while it is still running');
  const swapped = { code: 'ERAFT_BAD_REQUEST', message: /eraft node replace 3 4/ };
  assert.throws(() => replace(4, 3, 3), swapped);
  assert.throws(() => replace(4, 3), swapped);
  assert.throws(() => replace(2, 3, 3), { code: 'ERAFT_BAD_REQUEST', message: /eraft node replace 3 2/ });
  assert.equal(replace(3, 4, 4), null, 'the request waits while the replacement is not connected yet');
  assert.equal(replace(3, 4, 3, 4), null, 'the request waits if neither node is running');
});

test('removing the only voter promotes a learner once it has caught up, and fails if there is no learner', () => {
  const role = (id: number): number => (id === 3 ? ROLE.voter : ROLE.learner);
  const members = new Map([3, 4, 5].map((id) => [id, { uid: `${id}`, role: role(id), address: '' }]));
  const leave = (...ready: readonly number[]): unknown => {
    const view = { isConnected: () => true, isCaughtUp: (id: number) => ready.includes(id) };
    const found = applyChange({ ...conf, members, nextId: 6 }, { type: 'remove', id: 3 }, view);
    return found && [...found.members].map(([id, member]) => [id, member.role]);
  };
  assert.equal(leave(), null);
  assert.deepEqual(leave(5), [
    [4, ROLE.learner],
    [5, ROLE.voter],
  ]);
  const alone = { ...conf, members: new Map([...members].slice(0, 1)) };
  const view = { isConnected: () => true, isCaughtUp: () => true };
  assert.throws(() => applyChange(alone, { type: 'remove', id: 3 }, view), { code: 'ERAFT_BAD_REQUEST' });
});

test('a shard does not move to a set of nodes without a reachable quorum, even if they are caught up', () => {
  const place = (nodes: readonly number[], ...away: readonly number[]): readonly number[] | null => {
    const view = { isConnected: (id: number) => !away.includes(id), isCaughtUp: () => true };
    const found = applyChange(conf, { type: 'place', nodes }, view);
    return found && [...found.members.keys()];
  };
  assert.deepEqual(place([3]), [3]);
  assert.equal(place([3], 3), null, 'the group would have no quorum');
  assert.equal(place([2, 3], 3), null);
  assert.deepEqual(place([1, 2, 4], 2), [1, 2, 4]);
});

test('a removal fails with an error that names the nodes if another initial node has never started', () => {
  const view = { isConnected: (id: number) => id < 4, isCaughtUp: (id: number) => id < 4 };
  const founded = (...met: readonly number[]): GroupConf => {
    const { members, ...rest } = initialConf([1, 2, 3, 4, 5]);
    return {
      ...rest,
      members: new Map([...members].map(([id, m]) => [id, met.includes(id) ? { ...m, uid: `${id}` } : m])),
    };
  };
  const remove = (conf: GroupConf, id: number): GroupConf | null => applyChange(conf, { type: 'remove', id }, view);
  const circle = goldenError('two replicas have never run', 'ERAFT_UNAVAILABLE', { mentions: [4, 5] });
  assert.throws(() => remove(founded(1, 2, 3), 4), circle);
  assert.throws(() => remove(founded(1, 2, 3), 5), circle);
  assert.throws(
    () => remove(founded(1, 2, 3, 4), 4),
    goldenError('one replica has never run', 'ERAFT_UNAVAILABLE', { mentions: [5] }),
  );
  const left = remove(founded(1, 2, 3, 4), 5);
  assert.deepEqual([...(left?.members.keys() ?? [])], [1, 2, 3, 4]);
});

test('a change that Raft cannot begin yet stays queued, and does not delay the next change', () => {
  const view = { isConnected: () => true, isCaughtUp: () => true };
  const changes = new MembershipChanges();
  for (const id of [3, 4]) changes.request({ type: 'remove', id }, () => true, assert.ifError);
  const membersAfterNext = (mayBegin: (wanted: GroupConf) => boolean): number[] => [
    ...(changes.next(conf, view, mayBegin)?.members.keys() ?? []),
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

// A request that would make a group's quorum depend on a damaged voter is refused with an error.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { MembershipChanges } from '../../../ts/multiraft/membership/change-queue.js';
import type { RequestedChange } from '../../../ts/multiraft/membership/changes.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { confStateOf, type GroupConf, initialConf, ROLE } from '../../../ts/proto/group-conf.js';

interface Case {
  readonly voters: readonly number[];
  readonly learners?: readonly number[];
  readonly damaged: readonly number[];
  readonly down?: readonly number[];
  readonly change: RequestedChange;
}

/** Returns the voters that the leader proposes, the code with which it refuses, or undefined if it does neither. */
function propose({ voters, learners = [], damaged, down = [], change }: Case): readonly number[] | string | undefined {
  const roleOf = (id: number) => (voters.includes(id) ? ROLE.voter : ROLE.learner);
  const members = new Map([...voters, ...learners].map((id) => [id, { directoryId: `${id}`, role: roleOf(id) }]));
  const conf: GroupConf = { ...initialConf([1, 2, 3]), members, nextId: 9 };
  const isConnected = (id: number) => !down.includes(id);
  const isDamaged = (id: number) => damaged.includes(id);
  const view = { isConnected, isCaughtUp: isConnected, isDamaged, labelsOf: () => ({}) };
  const changes = new MembershipChanges(META_GROUP);
  let code: string | undefined;
  const done = (outcome: unknown): void => {
    if (EraftError.is(outcome)) code = outcome.code;
  };
  changes.request(change, /* isWanted */ () => true, done);
  const next = changes.next(conf, view, /* mayBegin */ () => true);
  return code ?? (next === null ? undefined : confStateOf(next).voters);
}

const CHANGES: Record<string, Case & { readonly result: readonly number[] }> = {
  'a move to fewer nodes': {
    voters: [1, 2, 3],
    damaged: [2],
    change: { type: 'place', nodes: [1, 2] },
    result: [1, 2],
  },
  'a move to more nodes': {
    voters: [1],
    learners: [2],
    damaged: [2],
    change: { type: 'place', nodes: [1, 2] },
    result: [1, 2],
  },
  'a move to other nodes': {
    voters: [1, 2, 3],
    learners: [4],
    damaged: [2, 4],
    change: { type: 'place', nodes: [1, 2, 4] },
    result: [1, 2, 4],
  },
  'the drop of a replica': { voters: [1, 2, 3], damaged: [2], change: { type: 'drop', replica: 3 }, result: [1, 2] },
  'a forced removal': {
    voters: [1, 2, 3],
    damaged: [2],
    change: { type: 'remove', id: 3, force: true },
    result: [1, 2],
  },
  'a replacement': {
    voters: [1, 2, 3],
    learners: [4],
    damaged: [2, 4],
    change: { type: 'replace', id: 3, by: 4 },
    result: [1, 2, 4],
  },
  'the move of a vote': {
    voters: [1, 2, 3],
    learners: [4],
    damaged: [2, 4],
    change: { type: 'moveVote', from: 3, to: 4 },
    result: [1, 2, 4],
  },
};

for (const [name, each] of Object.entries(CHANGES))
  test(`${name} does not begin while the new quorum would need a damaged voter`, () => {
    assert.equal(propose(each), 'ERAFT_BAD_REQUEST');
    assert.deepEqual(propose({ ...each, damaged: [] }), each.result);
  });

test('a damaged voter may stay if the others are a quorum', () => {
  const change = { type: 'place', nodes: [1, 2, 4] } as const;
  assert.deepEqual(propose({ voters: [1, 2, 3], learners: [4], damaged: [2], change }), [1, 2, 4]);
});

test('a group whose quorum already needs a damaged voter can shrink to the intact one, but not to both', () => {
  const moveTo = (...nodes: number[]) =>
    propose({ voters: [1, 2, 3], damaged: [2], down: [3], change: { type: 'place', nodes } });
  assert.deepEqual([moveTo(1), moveTo(1, 2)], [[1], 'ERAFT_BAD_REQUEST']);
});

test('an intact learner replaces the only voter, although a damaged one comes first', () => {
  const change = { type: 'remove', id: 1, force: true } as const;
  assert.deepEqual(propose({ voters: [1], learners: [2, 3], damaged: [2], change }), [3]);
});

// Checks quorums of joint configurations against the definition: a majority of each of the two voter sets.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Configuration } from '../../ts/raft/configuration.js';
import { InvariantError } from '../../ts/raft/invariant.js';
import { fc } from '../support/fast-check.js';

const ids = fc.uniqueArray(fc.integer({ min: 1, max: 7 }), { minLength: 1, maxLength: 5 });
const maybeNone = fc.oneof(fc.constant([]), ids);

const majorityOf = (half: readonly number[], holds: (id: number) => boolean): boolean =>
  half.length === 0 || half.filter(holds).length * 2 > half.length;

describe('configuration', () => {
  test('for any configuration, quorumValue is the highest value that a majority of each voter set has reached', () => {
    fc.assert(
      fc.property(ids, maybeNone, fc.array(fc.nat(9), { minLength: 8, maxLength: 8 }), (voters, outgoing, values) => {
        const reachedBy = (id: number): number => values[id] ?? 0;
        const reached = new Configuration({ voters, outgoing, learners: [] }).quorumValue(reachedBy);
        const isReached = (value: number) =>
          [voters, outgoing].every((half) => majorityOf(half, (id) => reachedBy(id) >= value));
        assert.ok(isReached(reached) && !isReached(reached + 1));
      }),
    );
  });

  test('a vote is won if both voter sets grant it, and lost if either set rejects it', () => {
    const votes = fc.array(fc.constantFrom(true, false, undefined), { minLength: 8, maxLength: 8 });
    fc.assert(
      fc.property(ids, maybeNone, votes, (voters, outgoing, voteOf) => {
        const halves = [voters, outgoing];
        const won = halves.every((half) => majorityOf(half, (id) => voteOf[id] === true));
        const open = halves.every((half) => majorityOf(half, (id) => voteOf[id] !== false));
        const expected = won ? 'won' : open ? 'pending' : 'lost';
        assert.equal(
          new Configuration({ voters, outgoing, learners: [] }).voteResult((id) => voteOf[id]),
          expected,
        );
      }),
    );
  });

  test('a change that alters the voters enters a joint configuration, and a learner-only change does not', () => {
    const before = new Configuration({ voters: [3, 1, 2], outgoing: [], learners: [4] });
    const joint = before.transitionTo({ voters: [1, 2, 4], learners: [] });
    assert.deepEqual(
      [joint.voters, joint.outgoing, joint.allVoters, joint.isJoint],
      [[1, 2, 4], [1, 2, 3], [1, 2, 3, 4], true],
    );
    const after = joint.leaveJoint();
    assert.deepEqual([after.voters, after.outgoing, after.isJoint, after.includes(3)], [[1, 2, 4], [], false, false]);
    assert.equal(before.transitionTo({ voters: [1, 2, 3], learners: [5] }).isJoint, false);
    assert.throws(() => joint.transitionTo({ voters: [1], learners: [] }), InvariantError);
    assert.throws(() => before.transitionTo({ voters: [1, 2], learners: [3] }), InvariantError);
  });
});

// The planner for the meta group's members. The second argument of `planMembers` is the id of the leader.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { chooseNewVoters, type PlanMember, planMembers } from '../../../ts/placement/voters.js';

/** Returns one healthy member for each letter, which is its zone. Ids start at 1, and capitals are voters. */
function members(zones: string, overrides: Record<number, Partial<PlanMember>> = {}): PlanMember[] {
  return [...zones].map((letter, i) => ({
    ...{ id: i + 1, machine: '', zone: letter.toLowerCase(), isVoter: letter !== letter.toLowerCase() },
    ...{ isHealthy: true, remainsInCluster: true, isAbandoned: false, ...overrides[i + 1] },
  }));
}

const LOST = { isHealthy: false, remainsInCluster: false };
const UNHEALTHY = { isHealthy: false };
const move = (from: number, to: number) => ({ type: 'moveVote', from, to });

test('a vote moves to an unused zone, and never away from the leader', () => {
  assert.deepEqual(planMembers(members('AABbc'), 1), move(2, 5));
  assert.deepEqual(planMembers(members('AABbc'), 2), move(1, 5));
});

test('no vote moves unless the spread improves, all voters are healthy, and the learner is', () => {
  assert.equal(planMembers(members('ABCabcd'), 1), undefined);
  assert.equal(planMembers(members('AABab'), 1), undefined);
  assert.equal(planMembers(members('AABc', { 3: UNHEALTHY }), 1), undefined);
  assert.equal(planMembers(members('AABc', { 4: UNHEALTHY }), 1), undefined);
});

test('votes are spread over the machines of one zone', () => {
  assert.deepEqual(planMembers(members('AAAa', { 2: { machine: 'm' }, 3: { machine: 'm' } }), 2), move(3, 4));
});

test('the vote of a lost voter goes to the healthy learner that keeps the spread best', () => {
  assert.deepEqual(planMembers(members('ABCabc', { 3: LOST }), 1), move(3, 6));
  assert.deepEqual(planMembers(members('ABCabc', { 3: LOST, 4: UNHEALTHY, 6: UNHEALTHY }), 1), move(3, 5));
  assert.equal(planMembers(members('ABCa', { 3: LOST, 4: UNHEALTHY }), 1), undefined);
});

test('an abandoned learner is removed, even while a lost voter cannot be replaced', () => {
  const step = planMembers(members('ABCa', { 3: LOST, 4: { ...LOST, isAbandoned: true } }), 1);
  assert.deepEqual(step, { type: 'remove', id: 4 });
});

test('additional voters are chosen from unused zones first', () => {
  assert.deepEqual(
    chooseNewVoters([1], [2, 3, 4, 5], 2, (id) => ({ zone: 'aabbc'.charAt(id - 1) })),
    [3, 5],
  );
});

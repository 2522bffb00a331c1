// Unit tests of how a `RequestBudget` is shared between shards and between users.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { systemClock } from '../../../ts/base/clock.js';
import { FairShare } from '../../../ts/kv/auth/quota.js';
import { type BudgetUser, RequestBudget } from '../../../ts/kv/pending-request.js';

/** Charges requests of one byte until the budget rejects one. Returns how many it admitted. */
function fill(budget: RequestBudget, user: BudgetUser): number {
  let count = 0;
  for (; budget.hasCapacityFor(user, 1); count++) budget.adjust(user, 1, 1);
  return count;
}

const LIMITS = [
  [160, 1e6],
  [1e6, 160],
] as const;

test('after one shard has filled a budget, other shards keep a minimum, and the total stays bounded', () => {
  for (const [framesMax, bytesMax] of LIMITS) {
    const budget = new RequestBudget(framesMax, bytesMax);
    const counts = [1, 2, 3, 4, 5, 6].map((group) => fill(budget, { group, fairShare: undefined }));
    assert.deepEqual(counts, [160, 10, 10, 10, 10, 0]);
    budget.adjust({ group: 2, fairShare: undefined }, -10, -10);
    assert.equal(fill(budget, { group: 2, fairShare: undefined }), 10);
  }
});

test('a user gets three quarters of what the others leave of a budget', () => {
  for (const [framesMax, bytesMax] of LIMITS) {
    const budget = new RequestBudget(framesMax, bytesMax);
    const newUser = (): BudgetUser => ({ group: 1, fairShare: new FairShare(systemClock({ keepAlive: false })) });
    assert.deepEqual([fill(budget, newUser()), fill(budget, newUser())], [120, 30]);
  }
});

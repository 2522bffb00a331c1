// Tests the ledger in a simulated cluster with crashes and partitions: `node --test`. To replay one run: `SEED=7 node
// --test`.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulate } from 'eraft/simulation';
import { Ledger } from './ledger.mjs';

const ACCOUNTS = ['ada', 'bob', 'cy', 'dee'];

function command(random) {
  if (random.chance(0.02)) return random.pick(['', 'null', '{"to":"ada","cents":-5}']);
  const from = random.chance(0.05) ? undefined : random.pick(ACCOUNTS);
  return JSON.stringify({ from, to: random.pick(ACCOUNTS), cents: 1 + random.below(500) });
}

function invariant({ balances, deposited }) {
  let sum = 0;
  for (const [account, cents] of balances) {
    assert.ok(cents >= 0, `${account} is overdrawn`);
    sum += cents;
  }
  assert.equal(sum, deposited, 'the sum of the balances differs from the total deposited');
}

for (const seed of process.env.SEED ? [Number(process.env.SEED)] : [1, 2, 3]) {
  test(`crashes and partitions neither create nor lose money, seed ${seed}`, async () => {
    const query = (random) => random.pick(ACCOUNTS);
    await simulate({ seed, stateMachine: () => new Ledger(), command, query, invariant });
  });
}

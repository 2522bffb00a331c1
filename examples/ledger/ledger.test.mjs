// The ledger in a simulated cluster, with crashes and partitions: `node --test`. One run again: `SEED=7 node --test`.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulate } from 'eraft/simulation';
import { Ledger } from './ledger.mjs';

const ACCOUNTS = ['ada', 'bob', 'cy', 'dee'];

function command(dice) {
  if (dice.chance(0.02)) return dice.pick(['', 'null', '{"to":"ada","cents":-5}']);
  const from = dice.chance(0.05) ? undefined : dice.pick(ACCOUNTS);
  return JSON.stringify({ from, to: dice.pick(ACCOUNTS), cents: 1 + dice.below(500) });
}

function invariant({ balances, deposited }) {
  let sum = 0;
  for (const [account, cents] of balances) {
    assert.ok(cents >= 0, `${account} is overdrawn`);
    sum += cents;
  }
  assert.equal(sum, deposited, 'money was made or lost');
}

for (const seed of process.env.SEED ? [Number(process.env.SEED)] : [1, 2, 3]) {
  test(`no money is made or lost, seed ${seed}`, async () => {
    const question = (dice) => dice.pick(ACCOUNTS);
    await simulate({ seed, stateMachine: () => new Ledger(), command, question, invariant });
  });
}

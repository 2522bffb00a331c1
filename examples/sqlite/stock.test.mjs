import { test } from 'node:test';
import { simulate } from 'eraft/simulation';
import { Stock } from './stock.mjs';

const ITEMS = ['tea', 'milk', 'sugar'];

for (const seed of [1, 2])
  test(`the replicas agree through crashes and partitions, seed ${seed}`, () =>
    simulate({
      seed,
      durationMs: 5_000,
      stateMachine: ({ dir }) => new Stock(dir),
      command: (random) => JSON.stringify({ item: random.pick(ITEMS), change: random.below(20) - 9 }),
      query: (random) => random.pick(ITEMS),
      state: (stock) => [...stock.snapshot()],
    }));

// Compares the checker with an exhaustive search on small random histories: legal ones, and mutations of legal ones.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../ts/base/random.js';
import { seeds } from '../support/seeds.js';
import { execute, isLinearizable, type Store } from './exhaustive.js';
import { withoutRevisions } from './history-makers.js';
import {
  checkHistory,
  describe,
  explain,
  type Input,
  type Operation,
  type Output,
  type Seen,
} from './linearizability/index.js';
import { checkShardedHistory } from './linearizability/shards.js';
import { keysOf } from './linearizability/tasks.js';

type Random = () => number;

interface Shape {
  readonly keys: readonly string[];
  readonly kinds: readonly Input['op'][];
  /** Whether all written values are unique. If not, only two values are used. */
  readonly unique: boolean;
  /** Whether conditions may compare revisions. */
  readonly byRevision?: boolean;
  readonly operations: number;
  /** The fraction of writes with unknown outcome. Default: 0.2. */
  readonly doubt?: number;
  /** Whether revisions are counted per key. */
  readonly isSharded?: boolean;
}

function pick<T>(random: Random, list: readonly T[]): T {
  const item = list[Math.floor(random() * list.length)];
  if (item === undefined) throw new RangeError('cannot pick from an empty list');
  return item;
}

function randomInput(random: Random, shape: Shape, number: number): Input {
  const op = pick(random, shape.kinds);
  const key = pick(random, shape.keys);
  const text = shape.unique ? `${number}` : pick(random, ['1', '2']);
  const value = shape.kinds.includes('append') ? `${text};` : text;
  const range = { first: '', end: '', ...(random() < 0.5 ? { limit: 1 } : {}), reverse: random() < 0.5 };
  if (op === 'get') return { op, keys: random() < 0.5 ? [key] : [...shape.keys] };
  if (op === 'scan') return { op, ...range };
  if (op === 'deleteRange') return { op, ...range };
  if (op === 'delete') return { op, key };
  if (op === 'increment') return { op, key, by: pick(random, [1, 2]) };
  if (op !== 'transact') return { op, key, value };
  const condition = pick(random, [
    { key, exists: random() < 0.5 },
    { key, value: pick(random, ['1', '2', '3;']) },
    shape.byRevision === true ? { key, revision: Math.floor(random() * 4) } : { key, exists: true },
  ]);
  const other = pick(random, shape.keys);
  const change = pick(random, [{ put: other, value }, { delete: other }, { append: other, value }]);
  return {
    op,
    when: random() < 0.7 ? [condition] : [],
    changes: [change, ...(random() < 0.3 ? [{ put: key, value }] : [])],
  };
}

/**
 * Generates a legal history by executing each of several overlapping calls at a random time between its call and
 * return.
 */
function rightHistory(random: Random, shape: Shape): Operation[] {
  const drafts = Array.from({ length: shape.operations }, (_, i) => {
    const call = random() * 10;
    const end = call + random() * 4;
    const input = randomInput(random, shape, i + 1);
    const isRead = input.op === 'get' || input.op === 'scan';
    const doubt = random() - (isRead ? 0.1 : (shape.doubt ?? 0.2));
    const outcome = doubt < 0 ? 'unknown' : doubt < 0.05 ? 'not-applied' : 'ok';
    const happens = outcome === 'ok' || (outcome === 'unknown' && random() < 0.6);
    const at = outcome === 'ok' ? call + random() * (end - call) : call + random() * (12 - call);
    return { input, client: i, call, end, outcome, happens, at };
  });
  let store: Store = new Map();
  const counts = new Map<string, number>();
  const outputs = new Map<object, Output>();
  for (const draft of drafts.filter((each) => each.happens).sort((a, b) => a.at - b.at)) {
    const counters = shape.isSharded === true ? keysOf(draft.input) : [''];
    const revision = Math.max(0, ...counters.map((key) => counts.get(key) ?? 0)) + (random() < 0.2 ? 2 : 1);
    for (const key of counters) counts.set(key, revision);
    const { output, store: after } = execute(store, draft.input, revision);
    store = after;
    outputs.set(draft, output);
  }
  return drafts.map((draft): Operation => {
    const { client, call, end, input } = draft;
    const output = draft.outcome === 'ok' ? outputs.get(draft) : undefined;
    const outcome = output ?? (draft.outcome === 'not-applied' ? 'not-applied' : 'unknown');
    return { client, call, return: outcome === 'unknown' ? Number.POSITIVE_INFINITY : end, input, outcome };
  });
}

/** Changes the result or the time of one operation. The history may still be legal afterwards. */
function changed(random: Random, history: readonly Operation[]): Operation[] {
  const answered = history.filter((op) => typeof op.outcome !== 'string');
  if (answered.length === 0) return [...history];
  const victim = pick(random, answered);
  const seen = history.flatMap((op): (Seen | null)[] =>
    typeof op.outcome === 'string' ? [] : [...(op.outcome.entries ?? [])],
  );
  return history.map((op): Operation => {
    if (op !== victim || typeof op.outcome === 'string') return op;
    if (random() < 0.3) {
      const call = random() * 10;
      return { ...op, call, return: call + random() };
    }
    return { ...op, outcome: changedOutput(random, op, op.outcome, seen) };
  });
}

function changedOutput(random: Random, op: Operation, output: Output, seen: readonly (Seen | null)[]): Output {
  const entry = random() < 0.3 || seen.length === 0 ? null : pick(random, seen);
  const keyed = (old: Seen | null): Seen | null => {
    if (entry === null) return null;
    const { value, revision } = entry;
    return { ...(old?.key === undefined ? {} : { key: old.key }), value, revision };
  };
  if (output.entries !== undefined && output.entries.length > 0) {
    const at = Math.floor(random() * output.entries.length);
    const entries = output.entries.map((old, place) => (place === at ? keyed(old) : old));
    return { ...output, entries: op.input.op === 'scan' && random() < 0.5 ? entries.slice(1) : entries };
  }
  if (output.previous !== undefined && random() < 0.7) return { ...output, previous: keyed(output.previous) };
  if (output.failed !== undefined) return { revision: 1 + Math.floor(random() * 8) };
  if (output.length !== undefined && random() < 0.5) return { ...output, length: output.length + 2 };
  if (output.value !== undefined && random() < 0.5) return { ...output, value: output.value + 1 };
  if (output.count !== undefined && random() < 0.5) return { ...output, count: output.count + 1 };
  if (output.revision !== undefined)
    return { ...output, revision: Math.max(1, output.revision + (random() < 0.5 ? 1 : -1)) };
  return output;
}

const ALL: readonly Input['op'][] = ['get', 'scan', 'put', 'append', 'increment', 'delete', 'deleteRange', 'transact'];
const SHAPES: Readonly<Record<string, Shape>> = {
  'unique puts on one key': { keys: ['k'], kinds: ['get', 'put', 'put'], unique: true, operations: 7 },
  'puts with repeated values': { keys: ['k'], kinds: ['get', 'put', 'put', 'delete'], unique: false, operations: 7 },
  'appends to one key': { keys: ['k'], kinds: ['get', 'append', 'append', 'put'], unique: true, operations: 7 },
  increments: { keys: ['k'], kinds: ['get', 'increment', 'increment', 'put'], unique: true, operations: 7 },
  'transactions on one key': {
    keys: ['k'],
    kinds: ['get', 'transact', 'transact', 'put'],
    unique: true,
    byRevision: true,
    operations: 7,
  },
  'all operations on two keys': { keys: ['k', 'l'], kinds: ALL, unique: true, operations: 6 },
  'many unknown writes on two keys': {
    keys: ['k', 'l'],
    kinds: ['get', 'get', 'put', 'put', 'delete', 'append'],
    unique: true,
    doubt: 0.6,
    operations: 7,
  },
  'many unknown writes with repeated values': {
    keys: ['k', 'l'],
    kinds: ['get', 'get', 'put', 'deleteRange', 'transact'],
    unique: false,
    doubt: 0.5,
    operations: 7,
  },
  'all operations with repeated values': { keys: ['k', 'l'], kinds: ALL, unique: false, operations: 6 },
};
const ROUNDS = 400;

const [seed = 0] = seeds(1_729);
for (const [name, shape] of Object.entries(SHAPES)) {
  test(`agrees with an exhaustive search: ${name}; seed ${seed}`, () => {
    const random = seededRandom(seed);
    const counts = { legal: 0, illegal: 0 };
    for (let round = 0; round < ROUNDS; round++) {
      const right = rightHistory(random, shape);
      const told = random() < 0.4 ? right : changed(random, right);
      // Keep the revisions if conditions refer to them. Otherwise the exhaustive search would have to guess them all.
      const isBlind = shape.byRevision !== true && random() < 0.5;
      const history = isBlind ? withoutRevisions(told) : told;
      const verdict = checkHistory(history);
      const expected = isLinearizable(history);
      counts[expected ? 'legal' : 'illegal']++;
      const story = (): string => `round ${round}: ${explain(verdict)}\n${history.map(describe).join('\n')}`;
      if (told === right)
        assert.ok(expected, `the exhaustive search rejects a legal history: ${story()}`);
      // Across partitions the checker uses revisions only partially. It never rejects a legal history, but may miss an
      // illegal one.
      const isWhole = shape.keys.length === 1 || isBlind;
      if (verdict.ok !== expected && (isWhole || expected))
        assert.fail(`${expected ? 'legal' : 'illegal'}, but: ${story()}`);
    }
    assert.ok(counts.legal > ROUNDS / 20 && counts.illegal > ROUNDS / 20, JSON.stringify(counts));
  });
}

test(`the sharded checker accepts legal histories and agrees with an exhaustive search; seed ${seed}`, () => {
  const random = seededRandom(seed);
  const kinds = ['get', 'get', 'put', 'append', 'increment', 'delete', 'transact', 'transact'] as const;
  const story = (history: readonly Operation[]): string => history.map(describe).join('\n');
  for (let round = 0; round < 2 * ROUNDS; round++) {
    const shape = { keys: ['k', 'l', 'm'], kinds, unique: random() < 0.7, doubt: random() / 2, isSharded: true };
    const right = rightHistory(random, { ...shape, byRevision: true, operations: 16 });
    assert.ok(checkShardedHistory(right).ok, story(right));
    const told = changed(random, rightHistory(random, { ...shape, operations: 7 }));
    const blind = withoutRevisions(told);
    const expected = isLinearizable(blind);
    assert.equal(checkShardedHistory(blind).ok, expected, story(blind));
    assert.ok(expected || !checkShardedHistory(told).ok, story(told));
  }
});

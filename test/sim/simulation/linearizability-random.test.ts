// Compares the linearizability checker with an exhaustive search on small random histories: legal ones, and mutations
// of legal ones. A revision is the number that the store assigns to each write.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../ts/base/random.js';
import { execute, isLinearizable, type Store } from '../../simulation/exhaustive.js';
import { withoutRevisions } from '../../simulation/history-builders.js';
import {
  checkHistory,
  describe,
  explain,
  type Input,
  type ObservedEntry,
  type Operation,
  type Output,
} from '../../simulation/linearizability/index.js';
import { checkShardedHistory } from '../../simulation/linearizability/shards.js';
import { keysOf } from '../../simulation/linearizability/tasks.js';
import { seeds } from '../../support/seeds.js';

type Random = () => number;

/** The parameters from which random histories are generated. */
interface HistoryProfile {
  readonly keys: readonly string[];
  /** The operations to choose from. Listing one twice doubles its probability. */
  readonly kinds: readonly Input['op'][];
  /** Whether all written values are unique. If not, only two values are used. */
  readonly uniqueValues: boolean;
  /** Whether conditions may compare revisions. */
  readonly revisionConditions?: boolean;
  /** The number of operations in a history. */
  readonly operations: number;
  /** The fraction of writes with unknown outcome. Default: 0.2. */
  readonly unknownFraction?: number;
  /** Whether revisions increase per key, as in a sharded store, instead of across all keys. */
  readonly isSharded?: boolean;
}

function pick<T>(random: Random, list: readonly T[]): T {
  const item = list[Math.floor(random() * list.length)];
  if (item === undefined) throw new RangeError('cannot pick from an empty list');
  return item;
}

function randomInput(random: Random, profile: HistoryProfile, uniqueNumber: number): Input {
  const op = pick(random, profile.kinds);
  const key = pick(random, profile.keys);
  const text = profile.uniqueValues ? `${uniqueNumber}` : pick(random, ['1', '2']);
  // The checker can split an appended value into its writes if each of them ends with ';'.
  const value = profile.kinds.includes('append') ? `${text};` : text;
  // Empty bounds select all keys.
  const range = { first: '', end: '', ...(random() < 0.5 ? { limit: 1 } : {}), reverse: random() < 0.5 };
  if (op === 'get') return { op, keys: random() < 0.5 ? [key] : [...profile.keys] };
  if (op === 'scan') return { op, ...range };
  if (op === 'deleteRange') return { op, ...range };
  if (op === 'delete') return { op, key };
  if (op === 'increment') return { op, key, by: pick(random, [1, 2]) };
  if (op !== 'transact') return { op, key, value };
  const condition = pick(random, [
    { key, exists: random() < 0.5 },
    { key, value: pick(random, ['1', '2', '3;']) },
    profile.revisionConditions === true ? { key, revision: Math.floor(random() * 4) } : { key, exists: true },
  ]);
  const other = pick(random, profile.keys);
  const change = pick(random, [{ put: other, value }, { delete: other }, { append: other, value }]);
  return {
    op,
    // The transaction's conditions.
    when: random() < 0.7 ? [condition] : [],
    changes: [change, ...(random() < 0.3 ? [{ put: key, value }] : [])],
  };
}

/**
 * Generates a legal history. Gives each operation a random call time and return time, so that they overlap, and
 * executes it on a model store at a random time in between.
 */
function legalHistory(random: Random, profile: HistoryProfile): Operation[] {
  const planned = Array.from({ length: profile.operations }, (_, i) => {
    const call = random() * 10;
    const returnTime = call + random() * 4;
    const input = randomInput(random, profile, i + 1);
    const isRead = input.op === 'get' || input.op === 'scan';
    // A negative roll makes the outcome unknown. Another 5% of the operations fail without effect.
    const roll = random() - (isRead ? 0.1 : (profile.unknownFraction ?? 0.2));
    const outcome = roll < 0 ? 'unknown' : roll < 0.05 ? 'not-applied' : 'ok';
    const isApplied = outcome === 'ok' || (outcome === 'unknown' && random() < 0.6);
    // An operation with unknown outcome may take effect at any time after its call, here up to time 12.
    const effectTime = outcome === 'ok' ? call + random() * (returnTime - call) : call + random() * (12 - call);
    return { input, client: i, call, end: returnTime, outcome, isApplied, effectTime };
  });
  let store: Store = new Map();
  const lastRevisions = new Map<string, number>();
  const outputs = new Map<object, Output>();
  for (const plan of planned.filter((plan) => plan.isApplied).sort((a, b) => a.effectTime - b.effectTime)) {
    // A sharded store has one revision counter per key here. Otherwise all keys share the counter ''. Revisions
    // sometimes skip a number.
    const revisionScopes = profile.isSharded === true ? keysOf(plan.input) : [''];
    const revision =
      Math.max(0, ...revisionScopes.map((key) => lastRevisions.get(key) ?? 0)) + (random() < 0.2 ? 2 : 1);
    for (const key of revisionScopes) lastRevisions.set(key, revision);
    const { output, store: after } = execute(store, plan.input, revision);
    store = after;
    outputs.set(plan, output);
  }
  return planned.map((plan): Operation => {
    const { client, call, end: returnTime, input } = plan;
    const output = plan.outcome === 'ok' ? outputs.get(plan) : undefined;
    const outcome = output ?? (plan.outcome === 'not-applied' ? 'not-applied' : 'unknown');
    return { client, call, return: outcome === 'unknown' ? Number.POSITIVE_INFINITY : returnTime, input, outcome };
  });
}

/** Changes the result or the time of one operation. The history may still be legal afterwards. */
function mutateHistory(random: Random, history: readonly Operation[]): Operation[] {
  // `outcome` is either the operation's output, or one of the strings 'unknown' and 'not-applied'.
  const completed = history.filter((op) => typeof op.outcome !== 'string');
  if (completed.length === 0) return [...history];
  const victim = pick(random, completed);
  const seen = history.flatMap((op): (ObservedEntry | null)[] =>
    typeof op.outcome === 'string' ? [] : [...(op.outcome.entries ?? [])],
  );
  return history.map((op): Operation => {
    if (op !== victim || typeof op.outcome === 'string') return op;
    if (random() < 0.3) {
      const call = random() * 10;
      return { ...op, call, return: call + random() };
    }
    return { ...op, outcome: mutateOutput(random, op, op.outcome, seen) };
  });
}

/** Falsifies one part of `output`, for example by substituting one of the entries `seen` elsewhere in the history. */
function mutateOutput(random: Random, op: Operation, output: Output, seen: readonly (ObservedEntry | null)[]): Output {
  const entry = random() < 0.3 || seen.length === 0 ? null : pick(random, seen);
  const replaceEntry = (old: ObservedEntry | null): ObservedEntry | null => {
    if (entry === null) return null;
    const { value, revision } = entry;
    return { ...(old?.key === undefined ? {} : { key: old.key }), value, revision };
  };
  if (output.entries !== undefined && output.entries.length > 0) {
    const index = Math.floor(random() * output.entries.length);
    const entries = output.entries.map((old, position) => (position === index ? replaceEntry(old) : old));
    return { ...output, entries: op.input.op === 'scan' && random() < 0.5 ? entries.slice(1) : entries };
  }
  if (output.previous !== undefined && random() < 0.7) return { ...output, previous: replaceEntry(output.previous) };
  // Turn a failed transaction into a successful one.
  if (output.failed !== undefined) return { revision: 1 + Math.floor(random() * 8) };
  if (output.length !== undefined && random() < 0.5) return { ...output, length: output.length + 2 };
  if (output.value !== undefined && random() < 0.5) return { ...output, value: output.value + 1 };
  if (output.count !== undefined && random() < 0.5) return { ...output, count: output.count + 1 };
  if (output.revision !== undefined)
    return { ...output, revision: Math.max(1, output.revision + (random() < 0.5 ? 1 : -1)) };
  return output;
}

const ALL_KINDS: readonly Input['op'][] = [
  'get',
  'scan',
  'put',
  'append',
  'increment',
  'delete',
  'deleteRange',
  'transact',
];
const PROFILES: Readonly<Record<string, HistoryProfile>> = {
  'unique puts on one key': { keys: ['k'], kinds: ['get', 'put', 'put'], uniqueValues: true, operations: 7 },
  'puts with repeated values': {
    keys: ['k'],
    kinds: ['get', 'put', 'put', 'delete'],
    uniqueValues: false,
    operations: 7,
  },
  'appends to one key': { keys: ['k'], kinds: ['get', 'append', 'append', 'put'], uniqueValues: true, operations: 7 },
  increments: { keys: ['k'], kinds: ['get', 'increment', 'increment', 'put'], uniqueValues: true, operations: 7 },
  'transactions on one key': {
    keys: ['k'],
    kinds: ['get', 'transact', 'transact', 'put'],
    uniqueValues: true,
    revisionConditions: true,
    operations: 7,
  },
  'all operations on two keys': { keys: ['k', 'l'], kinds: ALL_KINDS, uniqueValues: true, operations: 6 },
  'many unknown writes on two keys': {
    keys: ['k', 'l'],
    kinds: ['get', 'get', 'put', 'put', 'delete', 'append'],
    uniqueValues: true,
    unknownFraction: 0.6,
    operations: 7,
  },
  'many unknown writes with repeated values': {
    keys: ['k', 'l'],
    kinds: ['get', 'get', 'put', 'deleteRange', 'transact'],
    uniqueValues: false,
    unknownFraction: 0.5,
    operations: 7,
  },
  'all operations with repeated values': { keys: ['k', 'l'], kinds: ALL_KINDS, uniqueValues: false, operations: 6 },
};
const ROUNDS = 400;

const [seed = 0] = seeds(1_729);
for (const [name, profile] of Object.entries(PROFILES)) {
  test(`agrees with an exhaustive search: ${name}; seed ${seed}`, () => {
    const random = seededRandom(seed);
    const counts = { legal: 0, illegal: 0 };
    for (let round = 0; round < ROUNDS; round++) {
      const legal = legalHistory(random, profile);
      const candidate = random() < 0.4 ? legal : mutateHistory(random, legal);
      // Keep the revisions if conditions refer to them, because without them the exhaustive search would have to guess
      // them all.
      const omitRevisions = profile.revisionConditions !== true && random() < 0.5;
      const history = omitRevisions ? withoutRevisions(candidate) : candidate;
      const verdict = checkHistory(history);
      const isLegal = isLinearizable(history);
      counts[isLegal ? 'legal' : 'illegal']++;
      const describeCase = (): string => `round ${round}: ${explain(verdict)}\n${history.map(describe).join('\n')}`;
      if (candidate === legal) assert.ok(isLegal, `the exhaustive search rejects a legal history: ${describeCase()}`);
      // The checker examines unrelated keys separately, and compares only some revisions between them. With several
      // keys and with revisions, it may therefore miss an illegal history. It never rejects a legal one.
      const expectsExactVerdict = profile.keys.length === 1 || omitRevisions;
      if (verdict.ok !== isLegal && (expectsExactVerdict || isLegal))
        assert.fail(`${isLegal ? 'legal' : 'illegal'}, but: ${describeCase()}`);
    }
    // Both verdicts must be common enough for the comparison to mean something.
    assert.ok(counts.legal > ROUNDS / 20 && counts.illegal > ROUNDS / 20, JSON.stringify(counts));
  });
}

test(`the sharded checker accepts legal histories and agrees with an exhaustive search; seed ${seed}`, () => {
  const random = seededRandom(seed);
  const kinds = ['get', 'get', 'put', 'append', 'increment', 'delete', 'transact', 'transact'] as const;
  const describeCase = (history: readonly Operation[]): string => history.map(describe).join('\n');
  for (let round = 0; round < 2 * ROUNDS; round++) {
    const profile = {
      keys: ['k', 'l', 'm'],
      kinds,
      uniqueValues: random() < 0.7,
      unknownFraction: random() / 2,
      isSharded: true,
    };
    const legal = legalHistory(random, { ...profile, revisionConditions: true, operations: 16 });
    assert.ok(checkShardedHistory(legal).ok, describeCase(legal));
    const candidate = mutateHistory(random, legalHistory(random, { ...profile, operations: 7 }));
    const stripped = withoutRevisions(candidate);
    const isLegal = isLinearizable(stripped);
    assert.equal(checkShardedHistory(stripped).ok, isLegal, describeCase(stripped));
    // A history that is illegal without its revisions must also be rejected with them.
    assert.ok(isLegal || !checkShardedHistory(candidate).ok, describeCase(candidate));
  }
});

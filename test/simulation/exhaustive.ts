// A brute-force linearizability checker that tries every order of the operations. If the history does not report a
// write's revision, every possible one is tried. Tests compare the real checker (linearizability/) against this one,
// which therefore has its own model of the store and shares only the history types.
import type { Change, Condition, Input, ObservedEntry, Operation, Output } from './linearizability/index.js';

/**
 * The increment for a write whose revision no client saw. Such writes get fractional revisions, which equal no observed
 * one. The histories are too short for these steps to add up to 1.
 */
const UNSEEN_REVISION_STEP = 1 / 1024;

export type Store = ReadonlyMap<string, { readonly value: string; readonly revision: number }>;

/**
 * Executes one operation, with `revision` as its revision if it writes. Returns its complete output and the resulting
 * store.
 */
export function execute(
  store: Store,
  input: Input,
  revision: number,
): { readonly output: Output; readonly store: Store } {
  if (input.op === 'get') return { store, output: { entries: input.keys.map((key) => entryOf(store, key)) } };
  if (input.op === 'scan')
    return { store, output: { entries: keysInRange(store, input).map((key) => ({ key, ...entryOf(store, key) })) } };
  if (input.op === 'deleteRange') {
    const deleted = keysInRange(store, input);
    const remaining = new Map([...store].filter(([key]) => !deleted.includes(key)));
    return { store: remaining, output: { revision, count: deleted.length } };
  }
  if (input.op === 'transact') return transact(store, input, revision);
  const after = new Map(store);
  const change =
    input.op === 'put'
      ? { put: input.key, value: input.value }
      : input.op === 'append'
        ? { append: input.key, value: input.value }
        : input.op === 'delete'
          ? { delete: input.key }
          : { increment: input.key, by: input.by };
  if (!applyChange(after, change, revision)) return { store, output: { refused: true } };
  const value = after.get(input.key)?.value ?? '';
  const output: Output = { revision };
  if (input.op === 'put' || input.op === 'delete')
    return { store: after, output: { ...output, previous: entryOf(store, input.key) } };
  if (input.op === 'append') return { store: after, output: { ...output, length: Buffer.from(value).length } };
  return { store: after, output: { ...output, value: Number(value) } };
}

function transact(store: Store, input: Input & { op: 'transact' }, revision: number): { output: Output; store: Store } {
  const failed = input.when.flatMap((condition, index) =>
    conditionHolds(store, condition) ? [] : [{ index, current: entryOf(store, condition.key) }],
  );
  if (failed.length > 0) return { store, output: { failed } };
  const after = new Map(store);
  for (const change of input.changes) {
    if (!applyChange(after, change, revision)) return { store, output: { refused: true } };
  }
  return { store: after, output: { revision } };
}

/** Applies the change to `store`. Returns false if it increments a value that is not an integer. */
function applyChange(
  store: Map<string, { value: string; revision: number }>,
  change: Change,
  revision: number,
): boolean {
  if ('put' in change) store.set(change.put, { value: change.value, revision });
  else if ('append' in change) {
    store.set(change.append, { value: `${store.get(change.append)?.value ?? ''}${change.value}`, revision });
  } else if ('delete' in change) store.delete(change.delete);
  else {
    const text = store.get(change.increment)?.value ?? '0';
    if (String(Number.parseInt(text, 10)) !== text) return false;
    store.set(change.increment, { value: String(Number.parseInt(text, 10) + change.by), revision });
  }
  return true;
}

function conditionHolds(store: Store, condition: Condition): boolean {
  const entry = store.get(condition.key);
  if ('exists' in condition) return condition.exists === store.has(condition.key);
  if ('value' in condition) return entry !== undefined && entry.value === condition.value;
  return (entry?.revision ?? 0) === condition.revision;
}

function entryOf(store: Store, key: string): ObservedEntry | null {
  return store.get(key) ?? null;
}

/** Returns the keys in `[first, end)`, where an empty `end` means unbounded. Assumes ASCII keys. */
function keysInRange(store: Store, range: Input & { op: 'scan' | 'deleteRange' }): string[] {
  const keys = [...store.keys()].filter((key) => key >= range.first && (range.end === '' || key < range.end)).sort();
  if (range.reverse === true) keys.reverse();
  return keys.slice(0, range.limit ?? keys.length);
}

/**
 * Returns whether the history is linearizable. Does not support stale reads, or scans that returned only one page of
 * their range.
 */
export function isLinearizable(history: readonly Operation[]): boolean {
  return hasLegalOrder(history, new Map(), /* lastRevision */ 0, new Set(revisionsIn(history)));
}

/**
 * Returns whether the remaining operations have a legal order that starts from `store`.
 *
 * @param knownRevisions - All revisions that appear in the history's inputs and outputs.
 */
function hasLegalOrder(
  remaining: readonly Operation[],
  store: Store,
  lastRevision: number,
  knownRevisions: ReadonlySet<number>,
): boolean {
  // An outcome is either an output, or the string 'unknown' or 'not-applied'. Only operations with an output must be
  // placed in the order.
  const completed = remaining.filter((op) => typeof op.outcome !== 'string');
  if (completed.length === 0) return true;
  // An operation can come next only if it was called before any remaining operation returned.
  const earliestReturn = Math.min(...completed.map((op) => op.return));
  for (const op of remaining) {
    if (op.call > earliestReturn || op.outcome === 'not-applied') continue;
    if (op.outcome === 'unknown' && (op.input.op === 'get' || op.input.op === 'scan')) continue;
    const others = remaining.filter((other) => other !== op);
    for (const revision of candidateRevisions(op, lastRevision, knownRevisions)) {
      const { output, store: after } = execute(store, op.input, revision);
      if (typeof op.outcome !== 'string' && !outputMatches(op.outcome, output)) continue;
      if (hasLegalOrder(others, after, Math.max(lastRevision, revision), knownRevisions)) return true;
    }
  }
  return false;
}

/**
 * Returns the revisions that `op` may have. If it reported none, the candidates are the history's revisions above
 * `lastRevision`, and a fractional revision that stands for any revision that no client saw.
 */
function candidateRevisions(op: Operation, lastRevision: number, knownRevisions: ReadonlySet<number>): number[] {
  const observed = typeof op.outcome === 'string' ? undefined : op.outcome;
  const isReadOnly =
    op.input.op === 'get' || op.input.op === 'scan' || observed?.failed !== undefined || observed?.refused === true;
  if (isReadOnly) return [lastRevision];
  if (observed?.revision !== undefined) return observed.revision > lastRevision ? [observed.revision] : [];
  return [...[...knownRevisions].filter((item) => item > lastRevision), lastRevision + UNSEEN_REVISION_STEP];
}

/**
 * Compares only the fields that the client observed. However, both outputs must agree on whether a condition was false
 * (`failed`) and whether the write was invalid for the stored value (`refused`).
 */
function outputMatches(observed: Output, actual: Output): boolean {
  if ((observed.failed === undefined) !== (actual.failed === undefined)) return false;
  if ((observed.refused ?? false) !== (actual.refused ?? false)) return false;
  return isSubsetOf(observed, actual);
}

function isSubsetOf(observed: unknown, actual: unknown): boolean {
  if (observed === undefined) return true;
  if (Array.isArray(observed)) {
    return (
      Array.isArray(actual) &&
      observed.length === actual.length &&
      observed.every((item, index) => isSubsetOf(item, actual[index]))
    );
  }
  if (typeof observed !== 'object' || observed === null) return observed === actual;
  if (typeof actual !== 'object' || actual === null) return false;
  return Object.entries(observed).every(([name, value]) =>
    isSubsetOf(value, (actual as Record<string, unknown>)[name]),
  );
}

function* revisionsIn(history: readonly Operation[]): Generator<number> {
  for (const { input, outcome } of history) {
    if (input.op === 'transact') for (const item of input.when) if ('revision' in item) yield item.revision;
    if (typeof outcome === 'string') continue;
    const seen = [...(outcome.entries ?? []), outcome.previous, ...(outcome.failed ?? []).map((item) => item.current)];
    for (const revision of [outcome.revision, ...seen.map((item) => item?.revision)])
      if (revision !== undefined) yield revision;
  }
}

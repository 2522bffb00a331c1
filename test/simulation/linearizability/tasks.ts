// Tasks, which are the operations that the linearizability search (search.ts) must put in order, and helpers that find
// the keys that an operation names, observes and writes.
import type { Change, History, Input, ObservedEntry, Operation, Output } from './history.js';

/**
 * An operation for the search to order. It is either a completed operation (except a stale read), or a write whose
 * outcome is unknown.
 */
export interface Task {
  readonly op: Operation;
  /** Null if the outcome is unknown. */
  readonly output: Output | null;
  /** Whether the operation changed nothing: a read, a failed transaction or a rejected write. */
  readonly isReadOnly: boolean;
  /**
   * The write's revision, or 0 if that is not known. For some writes with unknown outcome, unknown.ts infers it from
   * what other operations observed.
   */
  knownRevision: number;
  /**
   * The latest time at which the operation can have taken effect, as a position in the history's sequence of calls and
   * returns. Infinity if it might never have taken effect.
   */
  effectiveBy: number;
  /** The tasks that must precede this one, as inferred from observed values and revisions. */
  readonly predecessors: Set<Task>;
  /**
   * The values that this task observed, limited to those that only one write stored under that key. unknown.ts fills
   * this in.
   */
  readonly uniqueValuesSeen: { readonly key: string; readonly value: string }[];
}

/** The keys in `[first, end)`. An empty `end` means unbounded. */
export interface KeyRange {
  readonly first: string;
  readonly end: string;
  readonly limit?: number | undefined;
  readonly reverse?: boolean | undefined;
}

export function isRead(input: Input): boolean {
  return input.op === 'get' || input.op === 'scan';
}

/** Returns whether the request is a read that is allowed to return outdated data. */
export function isStale(input: Input): boolean {
  return (input.op === 'get' || input.op === 'scan') && input.stale === true;
}

/** Returns the operation's result, or null if its outcome is 'unknown' or 'not-applied'. */
export function outputOf(op: Operation): Output | null {
  return typeof op.outcome === 'string' ? null : op.outcome;
}

/** Returns a history's tasks. Omits stale reads, failed reads, and writes that were not applied. */
export function tasksOf(history: History): Task[] {
  const tasks: Task[] = [];
  for (const op of history) {
    const output = outputOf(op);
    if (isStale(op.input) || op.outcome === 'not-applied') continue;
    if (output === null && isRead(op.input)) continue;
    // `failed` lists a transaction's conditions that did not hold. `refused` means that the store rejected the write.
    const isReadOnly = output !== null && (isRead(op.input) || output.failed !== undefined || output.refused === true);
    const knownRevision = isReadOnly ? 0 : (output?.revision ?? 0);
    const effectiveBy = output === null ? Number.POSITIVE_INFINITY : op.return;
    tasks.push({ op, output, isReadOnly, knownRevision, effectiveBy, predecessors: new Set(), uniqueValuesSeen: [] });
  }
  return tasks;
}

/** Returns the operation's key range, or null if it has none. */
export function rangeOf(input: Input): KeyRange | null {
  return input.op === 'scan' || input.op === 'deleteRange' ? input : null;
}

/** Returns the keys that a request names explicitly. Returns none for a range operation. */
export function keysOf(input: Input): readonly string[] {
  if (input.op === 'get') return input.keys;
  if (input.op === 'scan' || input.op === 'deleteRange') return [];
  if (input.op === 'transact')
    return [...input.when.map((condition) => condition.key), ...input.changes.map(keyOfChange)];
  return [input.key];
}

export function keyOfChange(change: Change): string {
  if ('put' in change) return change.put;
  if ('append' in change) return change.append;
  return 'delete' in change ? change.delete : change.increment;
}

/** Returns a write's changes in order. Returns none for a read or a range deletion. */
export function changesOf(input: Input): readonly Change[] {
  if (input.op === 'put') return [{ put: input.key, value: input.value }];
  if (input.op === 'append') return [{ append: input.key, value: input.value }];
  if (input.op === 'increment') return [{ increment: input.key, by: input.by }];
  if (input.op === 'delete') return [{ delete: input.key }];
  return input.op === 'transact' ? input.changes : [];
}

/** Returns the distinct keys of `changesOf(input)`. */
export function keysWrittenBy(input: Input): ReadonlySet<string> {
  return new Set(changesOf(input).map(keyOfChange));
}

/**
 * Returns whether a write to `key` is known to have this revision. Also returns true for revision 0, which a
 * transaction's condition uses to require that the key is absent.
 */
export type IsKnownWrite = (key: string, revision: number) => boolean;

export function knownWritesIn(tasks: readonly Task[]): IsKnownWrite {
  const writes = new Set(
    tasks.flatMap(({ op, knownRevision }) => [...keysWrittenBy(op.input)].map((key) => `${knownRevision} ${key}`)),
  );
  return (key, revision) => revision === 0 || writes.has(`${revision} ${key}`);
}

/**
 * Yields each key whose state an operation's result revealed, with its entry, or null if it was absent. For a scan,
 * yields only the returned keys, not the absent ones.
 */
export function* observationsOf(
  op: Operation,
): Generator<{ readonly key: string; readonly observed: ObservedEntry | null }> {
  const output = outputOf(op);
  if (output === null) return;
  const { input } = op;
  if (input.op === 'get') {
    for (const [index, key] of input.keys.entries()) {
      const observed = output.entries?.[index];
      if (observed !== undefined) yield { key, observed };
    }
  } else if (input.op === 'scan') {
    for (const observed of output.entries ?? []) if (observed?.key !== undefined) yield { key: observed.key, observed };
  } else if (input.op === 'put' || input.op === 'delete') {
    if (output.previous !== undefined) yield { key: input.key, observed: output.previous };
  } else if (input.op === 'transact') {
    for (const { index, current } of output.failed ?? []) {
      const key = input.when[index]?.key;
      if (key !== undefined) yield { key, observed: current };
    }
  }
}

/** Compares keys bytewise, as the store does. JavaScript's `<` differs for characters beyond U+FFFF. */
export function compareKeys(a: string, b: string): number {
  return Buffer.compare(Buffer.from(a), Buffer.from(b));
}

export function isWithin(range: KeyRange, key: string): boolean {
  return compareKeys(key, range.first) >= 0 && (range.end === '' || compareKeys(key, range.end) < 0);
}

/** Returns the elements of the sorted `keys` that lie within the range. */
export function keysWithin(range: KeyRange, keys: readonly string[]): readonly string[] {
  const first = lowerBound(keys, range.first);
  return keys.slice(first, range.end === '' ? keys.length : Math.max(first, lowerBound(keys, range.end)));
}

function lowerBound(keys: readonly string[], key: string): number {
  let [from, to] = [0, keys.length];
  while (from < to) {
    const middle = (from + to) >>> 1;
    if (compareKeys(keys[middle] ?? '', key) < 0) from = middle + 1;
    else to = middle;
  }
  return from;
}

/** Returns all keys that appear in a history, sorted. */
export function allKeys(history: History): string[] {
  const keys = new Set<string>();
  for (const op of history) {
    for (const key of keysOf(op.input)) keys.add(key);
    for (const { key } of observationsOf(op)) keys.add(key);
  }
  return [...keys].sort(compareKeys);
}

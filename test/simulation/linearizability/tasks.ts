// The tasks of the search, and helpers that find the keys that an operation names, observes and writes.
import type { Change, History, Input, Operation, Output, Seen } from './history.js';

/**
 * An operation for the search to order: a completed operation other than a stale read, or a write with unknown outcome.
 */
export interface Task {
  readonly op: Operation;
  /** Null if the outcome is unknown. */
  readonly output: Output | null;
  /** Whether the operation changed nothing: a read, a failed transaction or a rejected write. */
  readonly silent: boolean;
  /** The write's revision, or 0 if it is not known. unknown.ts infers it for some writes with unknown outcome. */
  told: number;
  /** The position in the event order by which the operation took effect. Infinity if it may never have. */
  until: number;
  /** The tasks that must precede this one, as inferred from observed values and revisions. */
  readonly after: Set<Task>;
  /** The observed values that their keys can have had only once. */
  readonly sawOnce: { readonly key: string; readonly value: string }[];
}

export interface KeyRange {
  readonly first: string;
  readonly end: string;
  readonly limit?: number | undefined;
  readonly reverse?: boolean | undefined;
}

export function isRead(input: Input): boolean {
  return input.op === 'get' || input.op === 'scan';
}

export function isStale(input: Input): boolean {
  return (input.op === 'get' || input.op === 'scan') && input.stale === true;
}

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
    const silent = output !== null && (isRead(op.input) || output.failed !== undefined || output.refused === true);
    const told = silent ? 0 : (output?.revision ?? 0);
    const until = output === null ? Number.POSITIVE_INFINITY : op.return;
    tasks.push({ op, output, silent, told, until, after: new Set(), sawOnce: [] });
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
  if (input.op === 'transact') return [...input.when.map((each) => each.key), ...input.changes.map(keyOfChange)];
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
export function writtenBy(input: Input): ReadonlySet<string> {
  return new Set(changesOf(input).map(keyOfChange));
}

/** Returns whether `revision` belongs to a known write to `key`. */
export type IsTold = (key: string, revision: number) => boolean;

export function toldIn(tasks: readonly Task[]): IsTold {
  const all = new Set(tasks.flatMap(({ op, told }) => [...writtenBy(op.input)].map((key) => `${told} ${key}`)));
  return (key, revision) => revision === 0 || all.has(`${revision} ${key}`);
}

/** Yields the entries that an operation's result revealed. For a scan, these are only the entries that it returned. */
export function* observationsOf(op: Operation): Generator<{ readonly key: string; readonly seen: Seen | null }> {
  const output = outputOf(op);
  if (output === null) return;
  const { input } = op;
  if (input.op === 'get') {
    for (const [place, key] of input.keys.entries()) {
      const seen = output.entries?.[place];
      if (seen !== undefined) yield { key, seen };
    }
  } else if (input.op === 'scan') {
    for (const seen of output.entries ?? []) if (seen?.key !== undefined) yield { key: seen.key, seen };
  } else if (input.op === 'put' || input.op === 'delete') {
    if (output.previous !== undefined) yield { key: input.key, seen: output.previous };
  } else if (input.op === 'transact') {
    for (const { index, current } of output.failed ?? []) {
      const key = input.when[index]?.key;
      if (key !== undefined) yield { key, seen: current };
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

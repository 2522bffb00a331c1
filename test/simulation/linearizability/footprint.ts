// An operation's *footprint* is the keys that it reads and writes. The linearizability search uses footprints to skip
// orderings of operations that cannot change the result.
import { changesOf, keyOfChange, keysWithin, rangeOf, type Task } from './tasks.js';

export interface Footprint {
  /** The keys on whose values the operation's effect or result depends. */
  readonly reads: ReadonlySet<string>;
  readonly writes: ReadonlySet<string>;
}

/**
 * Returns the footprint of a task: an operation as the search sees it. Its `output` is null if the outcome is unknown.
 *
 * @param keys - The sorted keys that a range operation may cover.
 */
export function footprintOf({ op, output, isReadOnly }: Task, keys: readonly string[]): Footprint {
  const { input } = op;
  const reads = new Set<string>();
  const writes = new Set<string>();
  const range = rangeOf(input);
  if (range !== null) {
    const within = keysWithin(range, keys);
    // A range deletion without a limit or a reported count does not depend on which keys exist.
    const isBlindWrite = input.op === 'deleteRange' && range.limit === undefined && output?.count === undefined;
    if (!isBlindWrite) for (const key of within) reads.add(key);
    if (input.op === 'deleteRange') for (const key of within) writes.add(key);
  }
  if (input.op === 'get') for (const key of input.keys) reads.add(key);
  // `when` lists a transaction's conditions.
  if (input.op === 'transact') for (const { key } of input.when) reads.add(key);
  for (const change of changesOf(input)) {
    const key = keyOfChange(change);
    // A put or delete reads its key only if it returned the previous entry, or whether there was one.
    const revealsEntry = output?.previous !== undefined || ('delete' in change && output?.results !== undefined);
    const readsKey = 'append' in change || 'increment' in change || revealsEntry;
    // A write that failed or was rejected counts as read-only, and its failure may depend on the key's value.
    if (readsKey || isReadOnly) reads.add(key);
    writes.add(key);
  }
  return { reads, writes };
}

/**
 * Classifies how the operation `next` depends on the write directly before it:
 *
 * - `independent`: they use different keys, so they commute.
 * - `overwritten`: `next` overwrites all of the write's keys without reading them, so the write has no visible effect.
 * - `dependent`: any other case.
 */
export function dependencyOn(write: Footprint, next: Footprint): 'independent' | 'overwritten' | 'dependent' {
  let isOverwritten = true;
  for (const key of write.writes) isOverwritten &&= next.writes.has(key) && !next.reads.has(key);
  if (isOverwritten) return 'overwritten';
  for (const keys of [write.reads, write.writes]) {
    for (const key of keys) if (next.reads.has(key) || next.writes.has(key)) return 'dependent';
  }
  return 'independent';
}

/** Returns whether the order of two operations matters. */
export function footprintsConflict(a: Footprint, b: Footprint): boolean {
  for (const key of a.writes) if (b.reads.has(key) || b.writes.has(key)) return true;
  for (const key of b.writes) if (a.reads.has(key)) return true;
  return false;
}

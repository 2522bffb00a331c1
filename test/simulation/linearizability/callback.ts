// Describes a callback transaction (`kv.transaction`) as one atomic operation that the checker already knows.
//
// The description uses only what the callback observed and wrote in its last run, and nothing that the client library
// sent. A transaction that writes becomes a `transact` whose conditions are its observations. One that only reads, or
// whose callback throws, becomes a `get` of many keys. A scan observes every key that it passes, including the absent
// ones, so a phantom contradicts it. Earlier runs are left out, which makes any effect of theirs a violation.
import type { Change, Condition, Input, ObservedEntry, Output } from './history.js';
import { compareKeys, isWithin, type KeyRange, keyOfChange } from './tasks.js';

interface ReadStep {
  readonly read: string;
  /** Null if the key was absent. */
  readonly found: ObservedEntry | null;
}

interface ScanStep {
  readonly scan: KeyRange;
  readonly found: readonly (ObservedEntry & { readonly key: string })[];
  /** Whether the callback left the loop after the last entry of `found`. */
  readonly exitedEarly?: boolean;
}

export type WriteStep = Exclude<Change, { append: string }>;
export type CallbackStep = ReadStep | ScanStep | WriteStep;

export interface CallbackRun {
  readonly steps: readonly CallbackStep[];
  readonly threw: boolean;
}

/** A read within the callback is wrong, whatever the store contained. */
export class IllegalReadError extends Error {}

/**
 * Returns the equivalent request, and its result if the transaction succeeded or propagated the callback's exception.
 *
 * @param keys - All keys that the history may write. Scanned entries with other keys are ignored.
 * @throws IllegalReadError if a read contradicts the callback's own writes, or a scan its options.
 */
export function asAtomicOperation(
  { steps, threw }: CallbackRun,
  keys: readonly string[],
): { input: Input; output: Output } {
  const reads: ReadStep[] = [];
  const changes: WriteStep[] = [];
  for (const step of steps) {
    if (!('found' in step)) changes.push(step);
    else
      for (const read of 'scan' in step ? readsOfScan(step, keys) : [step]) reads.push(...readsOfStore(read, changes));
  }
  if (changes.length > 0 && !threw)
    return { input: { op: 'transact', when: reads.flatMap(conditionsOf), changes }, output: {} };
  return {
    input: { op: 'get', keys: reads.map(({ read }) => read) },
    output: { entries: reads.map(({ found }) => found) },
  };
}

function readsOfScan(step: ScanStep, keys: readonly string[]): ReadStep[] {
  const { scan, found, exitedEarly = false } = step;
  const { limit = Number.POSITIVE_INFINITY, reverse = false } = scan;
  const precedes = (a: string, b: string): boolean => compareKeys(a, b) * (reverse ? -1 : 1) < 0;
  const isOrdered = found.every(({ key }, i) => i === 0 || precedes(found[i - 1]?.key ?? '', key));
  if (!isOrdered || found.length > limit || !found.every(({ key }) => isWithin(scan, key)))
    throw new IllegalReadError(`a scan violated its order, limit or bounds: ${JSON.stringify(step)}`);
  const stoppedAt = exitedEarly || found.length === limit ? found.at(-1)?.key : undefined;
  return keys
    .filter((key) => isWithin(scan, key) && (stoppedAt === undefined || !precedes(stoppedAt, key)))
    .map((key) => ({ read: key, found: found.find((entry) => entry.key === key) ?? null }));
}

/**
 * Returns what a read reveals about the store, if anything, once the callback's earlier writes are accounted for.
 * Assumes that no stored number is 0, which an increment cannot tell from an absent key.
 */
function readsOfStore(step: ReadStep, changes: readonly WriteStep[]): ReadStep[] {
  const { read, found } = step;
  const ownWrites = changes.filter((change) => keyOfChange(change) === read);
  if (ownWrites.length === 0) return [step];
  const ownValue = ownWrites.reduce(valueAfter, null);
  const dependsOnStore = ownWrites.every((change) => 'increment' in change);
  if (dependsOnStore && found?.value !== undefined) {
    const stored = Number(found.value) - Number(ownValue);
    return [{ read, found: stored === 0 ? null : { value: String(stored) } }];
  }
  const matches = found === null ? ownValue === null : ownValue !== null && (found.value ?? ownValue) === ownValue;
  if (matches) return [];
  throw new IllegalReadError(`a callback read ${JSON.stringify(found)} after writing ${JSON.stringify(ownWrites)}`);
}

function valueAfter(value: string | null, change: WriteStep): string | null {
  if ('increment' in change) return String(Number(value ?? 0) + change.by);
  return 'put' in change ? change.value : null;
}

function conditionsOf({ read: key, found }: ReadStep): Condition[] {
  const conditions: Condition[] = [];
  if (found?.value !== undefined) conditions.push({ key, value: found.value });
  if (found?.revision !== undefined) conditions.push({ key, revision: found.revision });
  return conditions.length > 0 ? conditions : [{ key, exists: found !== null }];
}

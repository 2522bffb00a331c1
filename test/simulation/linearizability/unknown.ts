// Analyzes writes with unknown outcome before the linearizability search (search.ts): constrains those that were
// observed, and drops irrelevant ones. A task is one operation to be ordered.
//
// Each unknown write doubles the search space for the rest of the history, unless more is known about it. The analysis
// uses tokens. A token is the value argument of a put or an append, provided that it can be recognized in any value
// that is later read from the key:
//
// - If a key has no appends, each value is one token.
// - If it has appends, all tokens must end with the same character and contain it nowhere else, like the ';' in
//   'c3-17;'. A value then splits into tokens in only one way.
// - A key with increments has no tokens.
//
// Claim:   neither the inferred constraints nor dropping a write changes the verdict.
// Why:     Constraints: if a result contains a token with a single writer, that write took effect before the result's
//          operation returned. An entry's revision is that of the write of its last token. The tokens of a value were
//          written in the order in which they appear.
//          Dropping: take a legal order that includes the write, and the stretch from the write to the key's next put
//          or delete. Any read of the key in that stretch would find the token. A write is dropped only if every read
//          of the key reveals or names its value (`hasOpaqueRead` is false) and none contains the token. The stretch
//          then has no read, so the order is also legal without the write.
// Assumes: an unknown write may be omitted from an order. An operation that depends on a key without revealing its
//          value (a deleteRange with a limit, an `exists` condition) sets `hasOpaqueRead`.
// Tested:  linearizability-random.test.ts, against a search that does not use this analysis.
import type { Condition, Operation } from './history.js';
import {
  changesOf,
  type IsKnownWrite,
  keyOfChange,
  keysWithin,
  knownWritesIn,
  observationsOf,
  type Task,
} from './tasks.js';

const NUL = '\0';

/** What the whole history says about one key. */
interface KeyFacts {
  /** The writer of each token. Null if the token is written more than once. */
  readonly writers: Map<string, Task | null>;
  /**
   * For each observed token, the earliest position in the history's sequence of calls and returns by which a result had
   * revealed it. Infinity if it appeared only in a transaction's condition.
   */
  readonly firstObservedAt: Map<string, number>;
  /** Whether some operation depended on the key without revealing its value. */
  hasOpaqueRead: boolean;
  hasAppends: boolean;
  hasIncrements: boolean;
  /** Whether no token contains a NUL character. */
  isNulFree: boolean;
  /** The character that ends every token. Null if there is no such character, and empty before the first token. */
  terminator: string | null;
}

export interface UnknownWriteAnalysis {
  /** The tasks that were not dropped. */
  readonly tasks: readonly Task[];
  /**
   * Replaces a value that no operation observed with a placeholder, and returns any other value unchanged. See
   * `canonicalValue`.
   */
  readonly canonicalize: (key: string, value: string) => string;
}

/**
 * Analyzes the tokens, and updates these fields of each task:
 *
 * - `effectiveBy`: the position in the history by which the task took effect.
 * - `knownRevision`: the revision of its write, or 0 if that is not known.
 * - `predecessors`: the tasks that must be ordered before it.
 * - `uniqueValuesSeen`: the values that it observed and that their key can have had only once.
 *
 * @param keys - All keys of the history.
 */
export function analyzeUnknownWrites(tasks: readonly Task[], keys: readonly string[]): UnknownWriteAnalysis {
  const facts = collectFacts(tasks, keys);
  for (const task of tasks) {
    for (const { key, observed } of observationsOf(task.op)) {
      if (observed?.value === undefined) continue;
      const keyFacts = facts.get(key);
      recordObservation(keyFacts, task, observed.value, observed.revision ?? 0);
      if (isUniqueValue(keyFacts, observed.value)) task.uniqueValuesSeen.push({ key, value: observed.value });
    }
    // `when` lists the transaction's conditions.
    if (task.op.input.op === 'transact')
      for (const item of task.op.input.when) recordCondition(facts.get(item.key), task, item);
  }
  const canonicalize = (key: string, value: string): string => canonicalValue(facts.get(key), value);
  return { tasks: tasks.filter((task) => !canBeDropped(task, facts)), canonicalize };
}

// SAFETY: unobserved values are treated as equal, so that overwriting one with another does not change the state.
// Claim:   this does not change the verdict.
// Why:     no result reveals them and no condition names them, so the store responds the same for any of them. The
//          exception is the length that an append returns, which the placeholder preserves.
// Assumes: no token starts with NUL, the placeholder character.
// Tested:  linearizability-random.test.ts
function canonicalValue(keyFacts: KeyFacts | undefined, value: string): string {
  const tokens = keyFacts === undefined || !keyFacts.isNulFree ? null : tokensOf(keyFacts, value);
  if (keyFacts === undefined || tokens === null) return value;
  if (!value.startsWith(NUL) && tokens.every((token) => keyFacts.firstObservedAt.has(token))) return value;
  return keyFacts.hasAppends ? NUL.repeat(Buffer.byteLength(value)) : NUL;
}

function collectFacts(tasks: readonly Task[], keys: readonly string[]): Map<string, KeyFacts> {
  const facts = new Map<string, KeyFacts>();
  const factsFor = (key: string): KeyFacts => {
    let keyFacts = facts.get(key);
    if (keyFacts === undefined) {
      keyFacts = {
        writers: new Map(),
        firstObservedAt: new Map(),
        hasOpaqueRead: false,
        hasAppends: false,
        hasIncrements: false,
        isNulFree: true,
        terminator: '',
      };
      facts.set(key, keyFacts);
    }
    return keyFacts;
  };
  const isKnownWrite = knownWritesIn(tasks);
  for (const task of tasks) {
    recordWrites(task, factsFor);
    for (const key of opaquelyReadKeys(task, isKnownWrite, keys)) factsFor(key).hasOpaqueRead = true;
  }
  return facts;
}

function recordWrites(task: Task, factsFor: (key: string) => KeyFacts): void {
  for (const change of changesOf(task.op.input)) {
    const keyFacts = factsFor(keyOfChange(change));
    if ('increment' in change) keyFacts.hasIncrements = true; // even a rejected increment depends on the value
    if (task.isReadOnly) continue;
    if (!('value' in change)) continue;
    keyFacts.writers.set(change.value, keyFacts.writers.has(change.value) ? null : task);
    if ('append' in change) keyFacts.hasAppends = true;
    if (change.value.includes(NUL)) keyFacts.isNulFree = false;
    const lastChar = change.value.slice(-1);
    // True if the last character occurs nowhere else in the value.
    const isTerminated = lastChar !== '' && change.value.indexOf(lastChar) === change.value.length - 1;
    if (!isTerminated || (keyFacts.terminator !== '' && keyFacts.terminator !== lastChar)) keyFacts.terminator = null;
    else if (keyFacts.terminator === '') keyFacts.terminator = lastChar;
  }
}

/** Yields the keys on which the operation's effect or result depended, but whose values it did not reveal. */
function* opaquelyReadKeys(task: Task, isKnownWrite: IsKnownWrite, keys: readonly string[]): Generator<string> {
  const { op, output } = task;
  const { input } = op;
  // `observed` is null for an absent key. Here the key was present, but the result omitted its value.
  for (const { key, observed } of observationsOf(op)) if (observed !== null && observed.value === undefined) yield key;
  if (input.op === 'append' && output?.length !== undefined) yield input.key;
  // `more` reveals that further keys exist in the range, but not which ones.
  if (input.op === 'scan' && output?.more === true) yield* keysWithin(input, keys);
  if (input.op === 'deleteRange' && (output !== null || input.limit !== undefined)) yield* keysWithin(input, keys);
  // The store refused the write, for example an increment of a non-number, which depends on the value.
  if (output?.refused === true) yield* changesOf(input).map(keyOfChange);
  if (input.op !== 'transact') return;
  if (output?.results !== undefined) yield* input.changes.filter((change) => !('put' in change)).map(keyOfChange);
  for (const [index, condition] of input.when.entries()) {
    const failed = output?.failed?.some((item) => item.index === index) === true;
    if (!failed && !identifiesEntry(condition, isKnownWrite)) yield condition.key;
  }
}

/**
 * Returns whether the condition can hold only if the key is absent, or only if its entry comes from a specific write
 * that the history identifies.
 */
function identifiesEntry(condition: Condition, isKnownWrite: IsKnownWrite): boolean {
  if ('exists' in condition) return !condition.exists;
  if ('revision' in condition) return isKnownWrite(condition.key, condition.revision);
  return true; // a value condition names its tokens
}

/** Splits a value into its tokens. Returns null if the key's tokens cannot be recognized. */
function tokensOf(keyFacts: KeyFacts, value: string): string[] | null {
  if (keyFacts.hasIncrements) return null;
  if (!keyFacts.hasAppends) return [value];
  if (keyFacts.terminator === null || keyFacts.terminator === '') return null;
  return value
    .split(keyFacts.terminator)
    .slice(0, -1)
    .map((token) => token + keyFacts.terminator);
}

/**
 * Records that `observer` saw `value`, and constrains the writers of its tokens. Goes from the last token to the first,
 * and stops at a token that has a single writer and was already observed at least as early. The tokens before such a
 * token never change, so the earlier observation has already recorded them.
 *
 * @param revision - The revision of the observed value, or 0 if it is not known.
 */
function recordObservation(keyFacts: KeyFacts | undefined, observer: Task, value: string, revision: number): void {
  const tokens = keyFacts === undefined ? null : tokensOf(keyFacts, value);
  if (keyFacts === undefined || tokens === null) return;
  let followingTokenWriter: Task | null = null;
  for (let index = tokens.length - 1; index >= 0; index--) {
    const token = tokens[index] ?? '';
    const writer = keyFacts.writers.get(token) ?? null;
    const isLast = index === tokens.length - 1;
    if (writer !== null && followingTokenWriter !== null && writer !== followingTokenWriter)
      followingTokenWriter.predecessors.add(writer);
    const earliestObservation = keyFacts.firstObservedAt.get(token) ?? Number.POSITIVE_INFINITY;
    keyFacts.firstObservedAt.set(token, Math.min(earliestObservation, observer.effectiveBy));
    // A null output means that the write's outcome is unknown.
    if (writer !== null && writer.output === null) {
      writer.effectiveBy = Math.min(writer.effectiveBy, observer.effectiveBy);
      if (isLast && revision > 0 && writer.knownRevision === 0) writer.knownRevision = revision;
    }
    if (writer !== null && earliestObservation <= observer.effectiveBy) return;
    followingTokenWriter = writer;
  }
}

/** Returns whether the key can have had this value only once, which holds if its last token has a single writer. */
function isUniqueValue(keyFacts: KeyFacts | undefined, value: string): boolean {
  const last = keyFacts === undefined ? undefined : tokensOf(keyFacts, value)?.at(-1);
  return last !== undefined && (keyFacts?.writers.get(last) ?? null) !== null;
}

/**
 * Records the value that a transaction's condition names. An applied transaction has observed that value. For any other
 * transaction, the tokens are only marked as named, which keeps their writes from being dropped.
 */
function recordCondition(keyFacts: KeyFacts | undefined, observer: Task, condition: Condition): void {
  if (keyFacts === undefined || !('value' in condition)) return;
  if (observer.output !== null && !observer.isReadOnly)
    recordObservation(keyFacts, observer, condition.value, /* revision */ 0);
  else {
    for (const token of tokensOf(keyFacts, condition.value) ?? []) {
      if (!keyFacts.firstObservedAt.has(token)) keyFacts.firstObservedAt.set(token, Number.POSITIVE_INFINITY);
    }
  }
}

/** Returns whether the task is an unknown put or append that no operation can have noticed. */
function canBeDropped(task: Task, facts: ReadonlyMap<string, KeyFacts>): boolean {
  const { input } = task.op;
  if (task.output !== null || (input.op !== 'put' && input.op !== 'append')) return false;
  const keyFacts = facts.get(input.key);
  if (keyFacts === undefined || keyFacts.hasOpaqueRead || tokensOf(keyFacts, input.value) === null) return false;
  return !keyFacts.firstObservedAt.has(input.value);
}

/**
 * Returns a string that identifies an unknown write's input. Unknown writes with the same string are interchangeable.
 */
export function equivalenceKey(op: Operation): string {
  return JSON.stringify(op.input);
}

// Analyzes writes with unknown outcome before the search: constrains those that were observed, and drops irrelevant
// ones.
//
// Each unknown write doubles the search space for the rest of the history, unless more is known about it. The analysis
// uses tokens: the values of a key's puts and appends, where these can be recognized in any value that is read.
//
// - If a key has no appends, each value is one token.
// - If it has appends, all tokens must end with the same character and contain it nowhere else ('c3-17;'). A value then
//   splits into tokens in only one way.
// - A key with increments has no tokens.
//
// Claim:   neither the inferred constraints nor dropping a write changes the verdict.
// Why:     Constraints: if a result contains a token with a single writer, that write took effect before the result's
//          operation returned. An entry's revision is that of the write of its last token. The tokens of a value
//          were written in the order in which they appear.
//          Dropping: take a legal order that includes the write, and the stretch from it to the key's next put or
//          delete. Any operation in that stretch that reads the key finds the token. If all reads of the key reveal
//          or name its value (`hasOpaqueRead` is false) and none has the token, the stretch contains no read. The
//          order is then also legal without the write.
// Assumes: an unknown write may be omitted from an order. An operation that depends on a key without revealing its
//          value (a deleteRange with a limit, an `exists` condition) sets `hasOpaqueRead`.
// Tested:  linearizability-random.test.ts, against a search that does not use this analysis.
import type { Condition, Operation } from './history.js';
import { changesOf, type IsTold, keyOfChange, keysWithin, observationsOf, type Task, toldIn } from './tasks.js';

const NUL = '\0';

interface KeyFacts {
  /** The writer of each token. Null if the token is written more than once. */
  readonly writers: Map<string, Task | null>;
  /**
   * For each observed token, the earliest event position by which it was observed. Infinity if a condition only named
   * it.
   */
  readonly seen: Map<string, number>;
  /** Whether some operation depended on the key without revealing its value. */
  weak: boolean;
  appended: boolean;
  incremented: boolean;
  /** Whether no token contains a NUL character. */
  isText: boolean;
  /** The character that ends every token. Null if there is no such character, and empty before the first token. */
  end: string | null;
}

export interface Settled {
  /** The tasks that were not dropped. */
  readonly tasks: readonly Task[];
  /** Maps all equivalent unobserved values to one placeholder, and returns any other value unchanged. */
  readonly plain: (key: string, value: string) => string;
}

/**
 * Analyzes the tokens, and updates each task's `effectiveBy`, `knownRevision`, `predecessors` and `uniqueValuesSeen`.
 */
export function settleUnknown(tasks: readonly Task[], keys: readonly string[]): Settled {
  const facts = factsOf(tasks, keys);
  for (const task of tasks) {
    for (const { key, seen } of observationsOf(task.op)) {
      if (seen?.value === undefined) continue;
      const fact = facts.get(key);
      noteSeen(fact, task, seen.value, seen.revision ?? 0);
      if (comesOnce(fact, seen.value)) task.sawOnce.push({ key, value: seen.value });
    }
    if (task.op.input.op === 'transact')
      for (const each of task.op.input.when) noteCondition(facts.get(each.key), task, each);
  }
  const plain = (key: string, value: string): string => plainOf(facts.get(key), value);
  return { tasks: tasks.filter((task) => !isForgettable(task, facts)), plain };
}

// SAFETY: unobserved values are treated as equal, so that overwriting one with another does not change the state.
// Claim:   this does not change the verdict.
// Why:     no result reveals them and no condition names them, so the store responds the same for any of them. The
//          exception is the length that an append returns, which the placeholder preserves.
// Assumes: no token starts with NUL, the placeholder character.
// Tested:  linearizability-random.test.ts
function plainOf(fact: KeyFacts | undefined, value: string): string {
  const marks = fact === undefined || !fact.isText ? null : marksOf(fact, value);
  if (fact === undefined || marks === null) return value;
  if (!value.startsWith(NUL) && marks.every((mark) => fact.seen.has(mark))) return value;
  return fact.appended ? NUL.repeat(Buffer.byteLength(value)) : NUL;
}

function factsOf(tasks: readonly Task[], keys: readonly string[]): Map<string, KeyFacts> {
  const facts = new Map<string, KeyFacts>();
  const of = (key: string): KeyFacts => {
    let fact = facts.get(key);
    if (fact === undefined) {
      fact = {
        writers: new Map(),
        seen: new Map(),
        weak: false,
        appended: false,
        incremented: false,
        isText: true,
        end: '',
      };
      facts.set(key, fact);
    }
    return fact;
  };
  const told = toldIn(tasks);
  for (const task of tasks) {
    noteWrites(task, of);
    for (const key of looksWeaklyAt(task, told, keys)) of(key).weak = true;
  }
  return facts;
}

function noteWrites(task: Task, of: (key: string) => KeyFacts): void {
  for (const change of changesOf(task.op.input)) {
    const fact = of(keyOfChange(change));
    if ('increment' in change) fact.incremented = true; // even a rejected increment depends on the value
    if (task.silent) continue;
    if (!('value' in change)) continue;
    fact.writers.set(change.value, fact.writers.has(change.value) ? null : task);
    if ('append' in change) fact.appended = true;
    if (change.value.includes(NUL)) fact.isText = false;
    const end = change.value.slice(-1);
    const whole = end !== '' && change.value.indexOf(end) === change.value.length - 1;
    if (!whole || (fact.end !== '' && fact.end !== end)) fact.end = null;
    else if (fact.end === '') fact.end = end;
  }
}

/** Yields the keys on which the operation's effect or result depended, but whose values it did not reveal. */
function* looksWeaklyAt(task: Task, told: IsTold, keys: readonly string[]): Generator<string> {
  const { op, output } = task;
  const { input } = op;
  for (const { key, seen } of observationsOf(op)) if (seen !== null && seen.value === undefined) yield key;
  if (input.op === 'append' && output?.length !== undefined) yield input.key;
  if (input.op === 'scan' && output?.more === true) yield* keysWithin(input, keys);
  if (input.op === 'deleteRange' && (output !== null || input.limit !== undefined)) yield* keysWithin(input, keys);
  if (output?.refused === true) yield* changesOf(input).map(keyOfChange);
  if (input.op !== 'transact') return;
  for (const [index, condition] of input.when.entries()) {
    const failed = output?.failed?.some((each) => each.index === index) === true;
    if (!failed && !excludesOthers(condition, told)) yield condition.key;
  }
}

/** Returns whether the condition can hold only for an absent key, or for the entry of an identified write. */
function excludesOthers(condition: Condition, told: IsTold): boolean {
  if ('exists' in condition) return !condition.exists;
  if ('revision' in condition) return told(condition.key, condition.revision);
  return true; // a value condition names its tokens
}

/** Splits a value into its tokens. Returns null if the key's tokens cannot be recognized. */
function marksOf(fact: KeyFacts, value: string): string[] | null {
  if (fact.incremented) return null;
  if (!fact.appended) return [value];
  if (fact.end === null || fact.end === '') return null;
  return value
    .split(fact.end)
    .slice(0, -1)
    .map((mark) => mark + fact.end);
}

/**
 * Records an observed value, from its last token to its first. Stops at a token with a single writer that was observed
 * earlier, because the tokens before such a token never change.
 */
function noteSeen(fact: KeyFacts | undefined, by: Task, value: string, revision: number): void {
  const marks = fact === undefined ? null : marksOf(fact, value);
  if (fact === undefined || marks === null) return;
  let next: Task | null = null;
  for (let place = marks.length - 1; place >= 0; place--) {
    const mark = marks[place] ?? '';
    const writer = fact.writers.get(mark) ?? null;
    const isLast = place === marks.length - 1;
    if (writer !== null && next !== null && writer !== next) next.after.add(writer);
    const known = fact.seen.get(mark) ?? Number.POSITIVE_INFINITY;
    fact.seen.set(mark, Math.min(known, by.until));
    if (writer !== null && writer.output === null) {
      writer.until = Math.min(writer.until, by.until);
      if (isLast && revision > 0 && writer.told === 0) writer.told = revision;
    }
    if (writer !== null && known <= by.until) return;
    next = writer;
  }
}

/** Returns whether the key can have had this value only once, which holds if its last token has a single writer. */
function comesOnce(fact: KeyFacts | undefined, value: string): boolean {
  const last = fact === undefined ? undefined : marksOf(fact, value)?.at(-1);
  return last !== undefined && (fact?.writers.get(last) ?? null) !== null;
}

/** Records a value that a condition names, since the condition may have matched it. */
function noteCondition(fact: KeyFacts | undefined, by: Task, condition: Condition): void {
  if (fact === undefined || !('value' in condition)) return;
  if (by.output !== null && !by.silent) noteSeen(fact, by, condition.value, 0);
  else {
    for (const mark of marksOf(fact, condition.value) ?? []) {
      if (!fact.seen.has(mark)) fact.seen.set(mark, Number.POSITIVE_INFINITY);
    }
  }
}

function isForgettable(task: Task, facts: ReadonlyMap<string, KeyFacts>): boolean {
  const { input } = task.op;
  if (task.output !== null || (input.op !== 'put' && input.op !== 'append')) return false;
  const fact = facts.get(input.key);
  if (fact === undefined || fact.weak || marksOf(fact, input.value) === null) return false;
  return !fact.seen.has(input.value);
}

/** Returns a string that is equal for two unknown writes if they are interchangeable. */
export function textOfUnknown(op: Operation): string {
  return JSON.stringify(op.input);
}

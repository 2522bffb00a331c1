// The writes to each key, ordered by revision where that is known.
// revisions.ts uses them to find the write that produced an entry (a key's value and revision) that a client observed.
import type { Change, ObservedEntry, Operation } from './history.js';
import { changesOf, keyOfChange, keysWithin, type Task } from './tasks.js';

/** The effect of a write on one key, if the write is applied. */
interface Effect {
  /**
   * Whether the key exists afterwards. `either` is for a range deletion with a limit, which may stop before the key.
   */
  readonly result: 'an entry' | 'no entry' | 'either';
  /** The resulting value. Null if it depends on the previous value, and for a range deletion. */
  readonly value: string | null;
  /** Returns whether the write can result in this value. */
  canProduce(value: string): boolean;
}

/** A write to one key. */
export interface KeyWrite extends Effect {
  /** The operation that made the write, in the form that the linearizability search uses. */
  readonly task: Task;
  /** Zero if the revision is not known. */
  readonly revision: number;
}

/** The writes to one key. */
export class Timeline {
  /** The writes with a known revision, in revision order. */
  readonly #withRevision: KeyWrite[] = [];
  readonly #withoutRevision: KeyWrite[] = [];
  readonly #byValue = new Map<string, KeyWrite[]>();
  readonly #withDependentValue: KeyWrite[] = []; // writes whose result depends on the previous value
  readonly #deletions: KeyWrite[] = []; // writes that may leave the key absent

  add(write: KeyWrite): void {
    (write.revision > 0 ? this.#withRevision : this.#withoutRevision).push(write);
    if (write.result !== 'an entry') this.#deletions.push(write);
    else if (write.value === null) this.#withDependentValue.push(write);
    else this.#byValue.set(write.value, [...(this.#byValue.get(write.value) ?? []), write]);
  }

  /** Must be called after the last `add`. */
  sort(): void {
    this.#withRevision.sort((a, b) => a.revision - b.revision);
  }

  /**
   * Returns all writes that can have produced the observed entry, regardless of its revision. A null `observed` means
   * that the key was absent. If the observation has no value, any write that leaves an entry qualifies.
   */
  possibleWriters(observed: ObservedEntry | null): readonly KeyWrite[] {
    if (observed === null) return this.#deletions;
    const { value } = observed;
    if (value === undefined)
      return [...this.#withRevision, ...this.#withoutRevision].filter((write) => write.result === 'an entry');
    return [...(this.#byValue.get(value) ?? []), ...this.#withDependentValue].filter((write) =>
      write.canProduce(value),
    );
  }

  /** Returns the write to this key that has this revision, if there is one. */
  writeAt(revision: number): KeyWrite | undefined {
    const write = this.#withRevision[this.#lowerBound(revision)];
    return write?.revision === revision ? write : undefined;
  }

  /**
   * Returns the first write after `revision` that certainly changed the key, skipping those whose result is `either`.
   */
  nextCertainWrite(revision: number): KeyWrite | undefined {
    let index = this.#lowerBound(revision + 1);
    while (this.#withRevision[index]?.result === 'either') index++;
    return this.#withRevision[index];
  }

  /** Returns the index of the first write whose revision is at least `revision`. */
  #lowerBound(revision: number): number {
    let [from, to] = [0, this.#withRevision.length];
    while (from < to) {
      const middle = (from + to) >>> 1;
      if ((this.#withRevision[middle]?.revision ?? 0) < revision) from = middle + 1;
      else to = middle;
    }
    return from;
  }
}

const EMPTY_TIMELINE = new Timeline();

/** The timelines of all keys. */
export class Timelines {
  readonly #timelines = new Map<string, Timeline>();

  /** @param keys - All keys of the history, sorted. */
  constructor(tasks: readonly Task[], keys: readonly string[]) {
    for (const task of tasks) {
      if (task.isReadOnly) continue;
      for (const [key, effect] of effectsOf(task, keys)) {
        const timeline = this.#timelines.get(key) ?? new Timeline();
        this.#timelines.set(key, timeline);
        timeline.add({ ...effect, task, revision: task.knownRevision });
      }
    }
    for (const timeline of this.#timelines.values()) timeline.sort();
  }

  of(key: string): Timeline {
    return this.#timelines.get(key) ?? EMPTY_TIMELINE;
  }
}

function effectsOf(task: Task, keys: readonly string[]): Map<string, Effect> {
  const { input } = task.op;
  const effects = new Map<string, Effect>();
  if (input.op === 'deleteRange') {
    const result = input.limit === undefined ? 'no entry' : 'either';
    for (const key of keysWithin(input, keys)) effects.set(key, { result, value: null, canProduce: () => false });
    return effects;
  }
  const byKey = new Map<string, Change[]>();
  for (const change of changesOf(input)) {
    byKey.set(keyOfChange(change), [...(byKey.get(keyOfChange(change)) ?? []), change]);
  }
  for (const [key, changes] of byKey) effects.set(key, effectOf(changes, task.op));
  return effects;
}

/**
 * Combines an operation's changes to one key. `knownValue` tracks what is known of the resulting value: it ends with
 * `suffix`, it equals `suffix` if `exact` is true, and it is an integer if `isNumber` is true.
 */
function effectOf(changes: readonly Change[], op: Operation): Effect {
  let knownValue = { exact: false, suffix: '', isNumber: false };
  let result: Effect['result'] = 'an entry';
  for (const change of changes) {
    result = 'an entry';
    if ('put' in change) knownValue = { exact: true, suffix: change.value, isNumber: false };
    else if ('append' in change)
      knownValue = { ...knownValue, suffix: knownValue.suffix + change.value, isNumber: false };
    else if ('increment' in change) knownValue = { exact: false, suffix: '', isNumber: true };
    else {
      knownValue = { exact: true, suffix: '', isNumber: false };
      result = 'no entry';
    }
  }
  // A string outcome is 'unknown' or 'not-applied', and so has no output.
  const output = typeof op.outcome === 'string' ? null : op.outcome;
  const { exact, suffix, isNumber } = knownValue;
  return {
    result,
    value: exact ? suffix : null,
    canProduce(value) {
      if (exact ? value !== suffix : !value.endsWith(suffix)) return false;
      if (isNumber && !/^-?[0-9]+$/.test(value)) return false;
      // An increment reports the new `value`, and an append the new `length`.
      if (output?.value !== undefined && value !== String(output.value)) return false;
      return output?.length === undefined || Buffer.byteLength(value) === output.length;
    },
  };
}

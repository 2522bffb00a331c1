// The sequential specification of the store (docs/internals/protocol.md), against which the linearizability search
// tests each step. It is a state machine over one partition: a set of keys that is checked independently. A task is one
// operation to be ordered.
//
// If a write's response did not report its revision, the model tries each possibility as a separate state: every
// revision that a client observed together with the written key and value, and 0, which stands for any revision that no
// client observed. Later observations rule out the wrong ones. The model does not check that an unused number exists
// between the neighbouring revisions for such an unobserved one.
import { isDeepStrictEqual } from 'node:util';
import type { Change, ChangeResult, Condition, Input, ObservedEntry, Output } from './history.js';
import {
  changesOf,
  type IsKnownWrite,
  keyOfChange,
  keysWithin,
  knownWritesIn,
  observationsOf,
  type Task,
} from './tasks.js';

/** An entry of the modelled store. Entries are interned, so equal ones are the same object. */
export interface ModelEntry {
  /** Identifies the combination of key, value and revision. Starts at 1. */
  readonly id: number;
  readonly value: string;
  readonly bytes: number;
  /** Zero stands for a revision that no client observed. */
  readonly revision: number;
  /**
   * A *unique value* is one that a client observed, and that was written to this key only once. This is its id, or -1
   * for any other value.
   */
  readonly uniqueValueId: number;
}

/** An immutable state of the store. */
export interface State {
  /** One element for each key of the partition, in key order. */
  readonly entries: readonly (ModelEntry | null)[];
  /** The highest revision so far, not counting the revisions that no client observed. */
  readonly lastRevision: number;
}

/** A revision that was observed on a key, but that no write's response reported. */
interface ObservedRevision {
  readonly revision: number;
  /** Undefined if the value was not observed. */
  readonly value: string | undefined;
}

/** The changes of one write: maps a key's index to its new value, or to null for a deletion. */
type Overlay = Map<number, string | null>;
type RangeInput = Extract<Input, { op: 'scan' | 'deleteRange' }>;

export class Model {
  /**
   * Whether all keys of the partition share one increasing sequence of revisions. If not, `State.lastRevision` stays 0.
   */
  readonly hasGlobalRevisions: boolean;
  readonly #keys: readonly string[];
  readonly #keyIndexes: ReadonlyMap<string, number>;
  readonly #internedEntries = new Map<string, ModelEntry>();
  readonly #keyIndexesByRange = new Map<Input, readonly number[]>();
  readonly #observedRevisions = new Map<number, ObservedRevision[]>();
  readonly #canonicalize: (key: string, value: string) => string;
  readonly #uniqueValueIds = new Map<string, number>();

  /**
   * @param keys - The sorted keys of the partition.
   * @param tasks - The tasks of the partition, with all known revisions filled in.
   * @param canonicalize - Replaces a value that no client observed with a placeholder, so that states which differ only
   *   in such values become equal (see unknown.ts).
   */
  constructor(
    keys: readonly string[],
    tasks: readonly Task[],
    canonicalize: (key: string, value: string) => string,
    hasGlobalRevisions: boolean,
  ) {
    this.hasGlobalRevisions = hasGlobalRevisions;
    this.#canonicalize = canonicalize;
    this.#keys = keys;
    this.#keyIndexes = new Map(keys.map((key, keyIndex) => [key, keyIndex]));
    // Tells whether some write to a key is known to have a given revision.
    const isKnownWrite = knownWritesIn(tasks);
    for (const { op, uniqueValuesSeen } of tasks) {
      for (const { key, value } of uniqueValuesSeen)
        this.#uniqueValueIds.set(this.#uniqueValueKey(key, value), this.#uniqueValueIdOf(key, value));
      for (const { key, observed } of observationsOf(op))
        this.#addObservedRevision(isKnownWrite, key, observed?.revision, observed?.value);
      if (op.input.op !== 'transact') continue;
      for (const condition of op.input.when) {
        if ('revision' in condition)
          this.#addObservedRevision(isKnownWrite, condition.key, condition.revision, /* value */ undefined);
      }
    }
  }

  #addObservedRevision(
    isKnownWrite: IsKnownWrite,
    key: string,
    revision: number | undefined,
    value: string | undefined,
  ): void {
    if (revision === undefined || isKnownWrite(key, revision)) return;
    const list = this.#observedRevisions.get(this.#indexOf(key)) ?? [];
    if (!list.some((item) => item.revision === revision && item.value === value)) list.push({ revision, value });
    this.#observedRevisions.set(this.#indexOf(key), list);
  }

  initial(): State {
    return { entries: this.#keys.map(() => null), lastRevision: 0 };
  }

  #uniqueValueKey(key: string, value: string): string {
    return `${this.#indexOf(key)}/${value}`;
  }

  /** Returns the value's id, or the next free id if it has none yet. */
  #uniqueValueIdOf(key: string, value: string): number {
    return this.#uniqueValueIds.get(this.#uniqueValueKey(key, value)) ?? this.#uniqueValueIds.size;
  }

  /** The number of unique values, which is the exclusive upper bound of `ModelEntry.uniqueValueId`. */
  get uniqueValueCount(): number {
    return this.#uniqueValueIds.size;
  }

  /** Returns the ids of the unique values that a task observed. */
  uniqueValuesSeenBy(task: Task): number[] {
    return task.uniqueValuesSeen.map(({ key, value }) => this.#uniqueValueIdOf(key, value));
  }

  /** Returns a key's entry in a state, or null if it has none or is not in the partition. */
  entryAt(state: State, key: string): ModelEntry | null {
    return state.entries[this.#indexOf(key)] ?? null;
  }

  /** Returns a string that is equal for two states only if the states are equal. */
  serialize(state: State): string {
    let text = String(state.lastRevision);
    for (const entry of state.entries) text += `,${entry === null ? 0 : entry.id}`;
    return text;
  }

  /**
   * Returns whether a read-only task could have produced its result in this state. Such a task is a read, a transaction
   * whose conditions (`when`) failed, or a write that the store refused because of the stored data. Throughout this
   * class, a null `output` means that the outcome is unknown.
   */
  isConsistentRead(state: State, { op, output }: Task): boolean {
    const { input } = op;
    if (output === null) return true;
    if (output.refused === true) return this.#mayBeRefused(state, input);
    if (input.op === 'get') {
      return input.keys.every((key, keyIndex) => matchesObserved(this.entryAt(state, key), output.entries?.[keyIndex]));
    }
    if (input.op === 'scan') return this.#matchesScan(state, input, output);
    return input.op === 'transact' && this.#matchesFailedConditions(state, input.when, output.failed ?? []);
  }

  /**
   * Returns the possible states after a write. Returns none if the write's result contradicts the state. Also returns
   * none for a write with unknown outcome that would change nothing, because such a write can be left out.
   *
   * @param nextKnownRevision - An exclusive upper bound for this write's revision: the revision of the next write whose
   *   revision is known.
   */
  nextStates(state: State, task: Task, nextKnownRevision: number): State[] {
    const overlay = this.#overlayOf(state, task.op.input, task.output);
    if (overlay === null) return [];
    // `knownRevision` is 0 if the write's revision is not known.
    if (task.knownRevision > 0)
      return task.knownRevision > state.lastRevision
        ? [this.#applyOverlay(state, overlay, task.knownRevision, task.knownRevision)]
        : [];
    const states: State[] = [];
    const candidates = this.#candidateRevisions(overlay);
    for (const revision of candidates) {
      if (revision > state.lastRevision && revision < nextKnownRevision)
        states.push(this.#applyOverlay(state, overlay, revision, revision));
    }
    const withUnobservedRevision = this.#applyOverlay(state, overlay, /* revision */ 0, state.lastRevision);
    if (task.output !== null || !haveSameEntries(state, withUnobservedRevision)) states.push(withUnobservedRevision);
    return states;
  }

  /** Returns the observed revisions that a write with these changes may have had. */
  #candidateRevisions(overlay: Overlay): Set<number> {
    const found = new Set<number>();
    for (const [keyIndex, value] of overlay) {
      if (value === null) continue;
      for (const observed of this.#observedRevisions.get(keyIndex) ?? []) {
        if (observed.value === undefined || observed.value === value) found.add(observed.revision);
      }
    }
    return found;
  }

  #applyOverlay(state: State, overlay: Overlay, revision: number, lastRevision: number): State {
    const entries = state.entries.slice();
    for (const [keyIndex, value] of overlay)
      entries[keyIndex] = value === null ? null : this.#internEntry(keyIndex, value, revision);
    return { entries, lastRevision: this.hasGlobalRevisions ? lastRevision : 0 };
  }

  #internEntry(keyIndex: number, value: string, revision: number): ModelEntry {
    const internKey = `${keyIndex}/${revision}/${value}`;
    let entry = this.#internedEntries.get(internKey);
    if (entry === undefined) {
      const canonical = this.#canonicalize(this.#keys[keyIndex] ?? '', value);
      const uniqueValueId = this.#uniqueValueIds.get(`${keyIndex}/${value}`) ?? -1;
      const created = {
        id: this.#internedEntries.size + 1,
        value: canonical,
        bytes: Buffer.byteLength(canonical),
        revision,
        uniqueValueId,
      };
      entry = canonical === value ? created : this.#internEntry(keyIndex, canonical, revision);
      this.#internedEntries.set(internKey, entry);
    }
    return entry;
  }

  #indexOf(key: string): number {
    return this.#keyIndexes.get(key) ?? -1;
  }

  /**
   * Returns the changes that a write makes, or null if its result contradicts the state. A write with unknown outcome
   * that the store would not apply makes no changes.
   */
  #overlayOf(state: State, input: Input, output: Output | null): Overlay | null {
    if (input.op === 'deleteRange') return this.#overlayOfRangeDeletion(state, input, output);
    if (input.op === 'put' || input.op === 'delete') {
      if (!matchesObserved(this.entryAt(state, input.key), output?.previous)) return null;
    }
    if (input.op === 'append' && output?.length !== undefined) {
      const before = this.entryAt(state, input.key)?.bytes ?? 0;
      if (before + Buffer.byteLength(input.value) !== output.length) return null;
    }
    const overlay: Overlay = new Map();
    if (input.op === 'transact' && input.when.some((item) => !conditionHolds(this.entryAt(state, item.key), item))) {
      return output === null ? overlay : null;
    }
    const results = changesOf(input).map((change) => this.#applyChange(state, overlay, change));
    if (results.includes(null)) return output === null ? new Map() : null;
    if (output?.results !== undefined && !isDeepStrictEqual(results, output.results)) return null;
    if (input.op === 'increment' && output?.value !== undefined) {
      if (overlay.get(this.#indexOf(input.key)) !== String(output.value)) return null;
    }
    return overlay;
  }

  /** Adds one change to the overlay. Returns its result, or null if the store would reject it. */
  #applyChange(state: State, overlay: Overlay, change: Change): ChangeResult | null {
    const keyIndex = this.#indexOf(keyOfChange(change));
    const before = overlay.has(keyIndex) ? overlay.get(keyIndex) : state.entries[keyIndex]?.value;
    if ('delete' in change) {
      overlay.set(keyIndex, null);
      return { deleted: typeof before === 'string' };
    }
    if ('increment' in change) {
      const sum = sumOf(before ?? '0', change.by);
      if (sum === null) return null;
      overlay.set(keyIndex, sum);
      return { value: Number(sum) };
    }
    const after = 'put' in change ? change.value : (before ?? '') + change.value;
    overlay.set(keyIndex, after);
    return 'put' in change ? {} : { length: Buffer.byteLength(after) };
  }

  /** Like `#overlayOf`, for a range deletion. */
  #overlayOfRangeDeletion(state: State, input: RangeInput, output: Output | null): Overlay | null {
    const present = this.#existingKeysIn(state, input);
    const deleted = present.slice(0, input.limit ?? present.length);
    if (output?.count !== undefined && output.count !== deleted.length) return null;
    return new Map(deleted.map((keyIndex) => [keyIndex, null]));
  }

  /** Returns the indexes of the existing keys in a range, in the requested order. */
  #existingKeysIn(state: State, input: RangeInput): number[] {
    let keyIndexes = this.#keyIndexesByRange.get(input);
    if (keyIndexes === undefined) {
      const within = keysWithin(input, this.#keys).map((key) => this.#indexOf(key));
      keyIndexes = input.reverse === true ? within.reverse() : within;
      this.#keyIndexesByRange.set(input, keyIndexes);
    }
    return keyIndexes.filter((keyIndex) => (state.entries[keyIndex] ?? null) !== null);
  }

  #matchesScan(state: State, input: RangeInput, output: Output): boolean {
    const present = this.#existingKeysIn(state, input);
    const returned = output.entries ?? [];
    const limit = input.limit ?? present.length;
    if (output.more === true) {
      // A page that ends early is not empty, is followed by more entries, and does not exceed the limit.
      if (returned.length === 0 || returned.length >= present.length || returned.length > limit) return false;
    } else if (returned.length !== Math.min(limit, present.length)) return false;
    return returned.every((observed, index) => {
      const keyIndex = present[index] ?? -1;
      return observed?.key === this.#keys[keyIndex] && matchesObserved(state.entries[keyIndex] ?? null, observed);
    });
  }

  #matchesFailedConditions(state: State, when: readonly Condition[], failed: NonNullable<Output['failed']>): boolean {
    const actualFailures = [...when.entries()].filter(
      ([, item]) => !conditionHolds(this.entryAt(state, item.key), item),
    );
    if (actualFailures.length === 0 || actualFailures.length !== failed.length) return false;
    return actualFailures.every(([index, { key }], position) => {
      const reported = failed[position];
      return reported?.index === index && matchesObserved(this.entryAt(state, key), reported.current);
    });
  }

  /**
   * Returns whether the store may have refused this write because of the stored data. The size limits of appends and
   * range deletions are not modelled, so those may always be refused.
   */
  #mayBeRefused(state: State, input: Input): boolean {
    if (input.op === 'deleteRange') return true;
    if (input.op === 'transact' && input.when.some((item) => !conditionHolds(this.entryAt(state, item.key), item)))
      return false;
    const changes = changesOf(input);
    if (changes.some((change) => 'append' in change)) return true;
    const overlay: Overlay = new Map();
    return changes.some((change) => this.#applyChange(state, overlay, change) === null);
  }
}

function haveSameEntries(a: State, b: State): boolean {
  return a.entries.every((entry, keyIndex) => entry === b.entries[keyIndex]);
}

/** Returns whether an observation matches an entry. Fields that were not observed match anything. */
function matchesObserved(entry: ModelEntry | null, observed: ObservedEntry | null | undefined): boolean {
  if (observed === undefined) return true;
  if (observed === null || entry === null) return observed === entry;
  if (observed.value !== undefined && observed.value !== entry.value) return false;
  return observed.revision === undefined || observed.revision === entry.revision;
}

function conditionHolds(entry: ModelEntry | null, condition: Condition): boolean {
  if ('exists' in condition) return condition.exists === (entry !== null);
  if ('value' in condition) return entry?.value === condition.value;
  return condition.revision === 0 ? entry === null : entry?.revision === condition.revision;
}

/** Returns the sum as text, or null if `text` is not a canonical integer or the sum is out of range. */
function sumOf(text: string, by: number): string | null {
  if (!/^(0|-?[1-9][0-9]{0,18})$/.test(text)) return null;
  const sum = BigInt(text) + BigInt(by);
  const limit = BigInt(Number.MAX_SAFE_INTEGER);
  return sum < -limit || sum > limit ? null : String(sum);
}

// The sequential specification of the store (docs/protocol.md), as a state machine over the keys of one partition.
//
// If a write's revision was not reported, the model tries each possibility as a separate state: every revision that was
// observed on the key with that value, and an unobserved revision. Later observations rule out the wrong ones. The
// model does not check that an unused number is available for an unobserved revision.
import type { Change, Condition, Input, Output, Seen } from './history.js';
import { changesOf, type IsTold, keyOfChange, keysWithin, observationsOf, type Task, toldIn } from './tasks.js';

/** An entry of the modelled store. Entries are interned, so equal ones are the same object. */
export interface Held {
  /** Identifies the combination of key, value and revision. Starts at 1. */
  readonly id: number;
  readonly value: string;
  readonly bytes: number;
  /** Zero stands for a revision that no client observed. */
  readonly revision: number;
  /** The id of the value if it is an observed unique value, one that its key can have only once. Otherwise -1. */
  readonly once: number;
}

/** An immutable state of the store. */
export interface State {
  /** One element for each key of the partition, in key order. */
  readonly held: readonly (Held | null)[];
  /** The highest revision so far, among those that clients know. */
  readonly last: number;
}

/** A revision that was observed on a key, but that no write's response reported. */
interface Mention {
  readonly revision: number;
  /** Undefined if the value was not observed. */
  readonly value: string | undefined;
}

/** The changes of one write: maps a key's index to its new value, or to null for a deletion. */
type Overlay = Map<number, string | null>;
type Ranged = Extract<Input, { op: 'scan' | 'deleteRange' }>;

export class Model {
  /** Whether revisions increase across all keys. If not, `State.lastRevision` stays 0. */
  readonly hasOneLog: boolean;
  readonly #keys: readonly string[];
  readonly #places: ReadonlyMap<string, number>;
  readonly #entries = new Map<string, Held>();
  readonly #ranges = new Map<Input, readonly number[]>();
  readonly #mentions = new Map<number, Mention[]>();
  readonly #plain: (key: string, value: string) => string;
  readonly #once = new Map<string, number>();

  /**
   * @param keys - The sorted keys of the partition.
   * @param tasks - The tasks of the partition, with all known revisions filled in.
   * @param canonicalize - Maps a value to the one that represents it in a state.
   */
  constructor(
    keys: readonly string[],
    tasks: readonly Task[],
    plain: (key: string, value: string) => string,
    hasOneLog: boolean,
  ) {
    this.hasOneLog = hasOneLog;
    this.#plain = plain;
    this.#keys = keys;
    this.#places = new Map(keys.map((key, place) => [key, place]));
    const told = toldIn(tasks);
    for (const { op, sawOnce } of tasks) {
      for (const { key, value } of sawOnce) this.#once.set(this.#onceText(key, value), this.#onceId(key, value));
      for (const { key, seen } of observationsOf(op)) this.#mention(told, key, seen?.revision, seen?.value);
      if (op.input.op !== 'transact') continue;
      for (const condition of op.input.when) {
        if ('revision' in condition) this.#mention(told, condition.key, condition.revision, undefined);
      }
    }
  }

  #mention(told: IsTold, key: string, revision: number | undefined, value: string | undefined): void {
    if (revision === undefined || told(key, revision)) return;
    const list = this.#mentions.get(this.#placeOf(key)) ?? [];
    if (!list.some((each) => each.revision === revision && each.value === value)) list.push({ revision, value });
    this.#mentions.set(this.#placeOf(key), list);
  }

  initial(): State {
    return { held: this.#keys.map(() => null), last: 0 };
  }

  #onceText(key: string, value: string): string {
    return `${this.#placeOf(key)}/${value}`;
  }

  #onceId(key: string, value: string): number {
    return this.#once.get(this.#onceText(key, value)) ?? this.#once.size;
  }

  /** The number of unique values, which is the upper bound of `ModelEntry.uniqueValueId`. */
  get onceCount(): number {
    return this.#once.size;
  }

  /** Returns the ids of the unique values that a task observed. */
  seenOnceBy(task: Task): number[] {
    return task.sawOnce.map(({ key, value }) => this.#onceId(key, value));
  }

  /** Returns a key's entry in a state, or null if it has none or is not in the partition. */
  heldAt(state: State, key: string): Held | null {
    return state.held[this.#placeOf(key)] ?? null;
  }

  /** Returns a string that is equal for two states only if the states are equal. */
  textOf(state: State): string {
    let text = String(state.last);
    for (const held of state.held) text += `,${held === null ? 0 : held.id}`;
    return text;
  }

  /** Returns whether a read-only task could have produced its result in this state. */
  agrees(state: State, { op, output }: Task): boolean {
    const { input } = op;
    if (output === null) return true;
    if (output.refused === true) return this.#refuses(state, input);
    if (input.op === 'get') {
      return input.keys.every((key, place) => showsOf(this.heldAt(state, key), output.entries?.[place]));
    }
    if (input.op === 'scan') return this.#agreesScan(state, input, output);
    return input.op === 'transact' && this.#agreesFailed(state, input.when, output.failed ?? []);
  }

  /**
   * Returns the possible states after a write. Returns none if its result contradicts the state, or if its outcome is
   * unknown and it would change nothing, in which case it can be left out.
   *
   * @param nextKnownRevision - This revision and all higher ones belong to later writes.
   */
  after(state: State, task: Task, nextTold: number): State[] {
    const overlay = this.#overlayOf(state, task.op.input, task.output);
    if (overlay === null) return [];
    if (task.told > 0) return task.told > state.last ? [this.#sealed(state, overlay, task.told, task.told)] : [];
    const states: State[] = [];
    const guesses = this.#guesses(overlay);
    for (const revision of guesses) {
      if (revision > state.last && revision < nextTold) states.push(this.#sealed(state, overlay, revision, revision));
    }
    const unseen = this.#sealed(state, overlay, 0, state.last);
    if (task.output !== null || !isSame(state, unseen)) states.push(unseen);
    return states;
  }

  #guesses(overlay: Overlay): Set<number> {
    const found = new Set<number>();
    for (const [place, value] of overlay) {
      if (value === null) continue;
      for (const mention of this.#mentions.get(place) ?? []) {
        if (mention.value === undefined || mention.value === value) found.add(mention.revision);
      }
    }
    return found;
  }

  #sealed(state: State, overlay: Overlay, revision: number, last: number): State {
    const held = state.held.slice();
    for (const [place, value] of overlay) held[place] = value === null ? null : this.#entry(place, value, revision);
    return { held, last: this.hasOneLog ? last : 0 };
  }

  #entry(place: number, value: string, revision: number): Held {
    const text = `${place}/${revision}/${value}`;
    let entry = this.#entries.get(text);
    if (entry === undefined) {
      const plain = this.#plain(this.#keys[place] ?? '', value);
      const once = this.#once.get(`${place}/${value}`) ?? -1;
      const made = { id: this.#entries.size + 1, value: plain, bytes: Buffer.byteLength(plain), revision, once };
      entry = plain === value ? made : this.#entry(place, plain, revision);
      this.#entries.set(text, entry);
    }
    return entry;
  }

  #placeOf(key: string): number {
    return this.#places.get(key) ?? -1;
  }

  /** Returns the changes that a write makes, or null if its result contradicts the state. */
  #overlayOf(state: State, input: Input, output: Output | null): Overlay | null {
    if (input.op === 'deleteRange') return this.#deletedRange(state, input, output);
    if (input.op === 'put' || input.op === 'delete') {
      if (!showsOf(this.heldAt(state, input.key), output?.previous)) return null;
    }
    if (input.op === 'append' && output?.length !== undefined) {
      const before = this.heldAt(state, input.key)?.bytes ?? 0;
      if (before + Buffer.byteLength(input.value) !== output.length) return null;
    }
    const overlay: Overlay = new Map();
    if (input.op === 'transact' && input.when.some((each) => !holds(this.heldAt(state, each.key), each))) {
      return output === null ? overlay : null;
    }
    for (const change of changesOf(input)) {
      if (!this.#change(state, overlay, change)) return output === null ? new Map() : null;
    }
    if (input.op === 'increment' && output?.value !== undefined) {
      if (overlay.get(this.#placeOf(input.key)) !== String(output.value)) return null;
    }
    return overlay;
  }

  /** Adds one change to the overlay. Returns false if the store would reject it. */
  #change(state: State, overlay: Overlay, change: Change): boolean {
    const place = this.#placeOf(keyOfChange(change));
    const before = overlay.has(place) ? overlay.get(place) : state.held[place]?.value;
    if ('put' in change) overlay.set(place, change.value);
    else if ('delete' in change) overlay.set(place, null);
    else if ('append' in change) overlay.set(place, (before ?? '') + change.value);
    else {
      const sum = sumOf(before ?? '0', change.by);
      if (sum === null) return false;
      overlay.set(place, sum);
    }
    return true;
  }

  #deletedRange(state: State, input: Ranged, output: Output | null): Overlay | null {
    const present = this.#presentIn(state, input);
    const gone = present.slice(0, input.limit ?? present.length);
    if (output?.count !== undefined && output.count !== gone.length) return null;
    return new Map(gone.map((place) => [place, null]));
  }

  /** Returns the indexes of the existing keys in a range, in the requested order. */
  #presentIn(state: State, input: Ranged): number[] {
    let places = this.#ranges.get(input);
    if (places === undefined) {
      const within = keysWithin(input, this.#keys).map((key) => this.#placeOf(key));
      places = input.reverse === true ? within.reverse() : within;
      this.#ranges.set(input, places);
    }
    return places.filter((place) => (state.held[place] ?? null) !== null);
  }

  #agreesScan(state: State, input: Ranged, output: Output): boolean {
    const present = this.#presentIn(state, input);
    const shown = output.entries ?? [];
    const limit = input.limit ?? present.length;
    if (output.more === true) {
      // A page that ends early is not empty, is followed by more entries, and does not exceed the limit.
      if (shown.length === 0 || shown.length >= present.length || shown.length > limit) return false;
    } else if (shown.length !== Math.min(limit, present.length)) return false;
    return shown.every((seen, at) => {
      const place = present[at] ?? -1;
      return seen?.key === this.#keys[place] && showsOf(state.held[place] ?? null, seen);
    });
  }

  #agreesFailed(state: State, when: readonly Condition[], failed: NonNullable<Output['failed']>): boolean {
    const found = [...when.entries()].filter(([, each]) => !holds(this.heldAt(state, each.key), each));
    if (found.length === 0 || found.length !== failed.length) return false;
    return found.every(([index, { key }], at) => {
      const told = failed[at];
      return told?.index === index && showsOf(this.heldAt(state, key), told.current);
    });
  }

  /** The size limits of appends and range deletions are not modelled, so their rejection is always accepted. */
  #refuses(state: State, input: Input): boolean {
    if (input.op === 'deleteRange') return true;
    if (input.op === 'transact' && input.when.some((each) => !holds(this.heldAt(state, each.key), each))) return false;
    const changes = changesOf(input);
    if (changes.some((change) => 'append' in change)) return true;
    const overlay: Overlay = new Map();
    return changes.some((change) => !this.#change(state, overlay, change));
  }
}

function isSame(a: State, b: State): boolean {
  return a.held.every((held, place) => held === b.held[place]);
}

/** Returns whether an observation matches an entry. Fields that were not observed match anything. */
function showsOf(held: Held | null, seen: Seen | null | undefined): boolean {
  if (seen === undefined) return true;
  if (seen === null || held === null) return seen === held;
  if (seen.value !== undefined && seen.value !== held.value) return false;
  return seen.revision === undefined || seen.revision === held.revision;
}

function holds(held: Held | null, condition: Condition): boolean {
  if ('exists' in condition) return condition.exists === (held !== null);
  if ('value' in condition) return held?.value === condition.value;
  return condition.revision === 0 ? held === null : held?.revision === condition.revision;
}

/** Returns the sum as text, or null if `text` is not a canonical integer or the sum is out of range. */
function sumOf(text: string, by: number): string | null {
  if (!/^(0|-?[1-9][0-9]{0,18})$/.test(text)) return null;
  const sum = BigInt(text) + BigInt(by);
  const most = BigInt(Number.MAX_SAFE_INTEGER);
  return sum < -most || sum > most ? null : String(sum);
}

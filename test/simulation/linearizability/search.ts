// Searches for an order of a partition's operations that is consistent with real time and with every result.
//
// The algorithm is that of Wing and Gong (1993) with Lowe's memoization (2017), as in Porcupine. Any operation that was
// called before the first remaining return may come next. The search takes one that the model accepts, continues, and
// backtracks at a dead end. It never enters a configuration twice. An "unknown write" is one with unknown outcome. A
// task is "required" if it is known to have taken effect.
//
// These rules prune the search:
//
// - A configuration is memoized by its state and its window: the first remaining return and the remaining calls before
//   it. The window determines the set of operations taken, since all other earlier calls were taken and no later call
//   can be. A configuration is also skipped if it differs from a visited one only in having used more unknown writes.
// - A read-only operation that matches the state is taken immediately, without alternatives. It changes nothing, so a
//   legal order in which it comes later stays legal when it is moved here.
// - With global revisions, writes with a known revision are taken in revision order.
// - With per-key revisions, only the operations on which the first return may depend are tried. The others can follow
//   it.
// - Identical unknown writes ("twins") are interchangeable, so they are taken in call order.
// - A run of unknown writes must end with an operation that depends on each of them, directly or transitively
//   (footprint.ts). Otherwise the write could be postponed or omitted, since no operation has to follow it.
// - A unique value, which its key can have only once, is not overwritten until all its observers are taken.
import { EventList } from './event-list.js';
import { conflict, type Footprint, footprintOf, useOf } from './footprint.js';
import type { Operation } from './history.js';
import type { Model, State } from './model.js';
import type { Part } from './partition.js';
import type { Task } from './tasks.js';
import { textOfUnknown } from './unknown.js';

export interface SearchResult {
  readonly outcome: 'legal' | 'illegal' | 'unfinished';
  /** The number of model evaluations. */
  readonly steps: number;
  /** A legal prefix with the most required operations. */
  readonly prefix: readonly Operation[];
  /** The operation that had to follow the prefix, but could not. */
  readonly blocked: Operation | null;
  /** The operations that were eligible to follow the prefix. */
  readonly open: readonly Operation[];
  /** A few of the states that prefixes of this length lead to. */
  readonly states: readonly State[];
}

const STATES_KEPT_MAX = 4;

/** One possible result of taking a candidate. */
interface Way {
  readonly state: State;
  readonly idle: readonly number[];
}

/** A frame of the depth-first search: a state, and the candidates that may come next. */
interface Frame {
  readonly state: State;
  /** The read-only operations that were taken on entering the frame. */
  readonly forced: readonly number[];
  /** The unknown writes taken before this frame on which no operation depends yet. */
  readonly idle: readonly number[];
  readonly candidates: readonly number[];
  next: number;
  /** The untried transitions of the current candidate. */
  ways: Way[];
  /** The candidate that is taken while deeper frames are searched, or -1 if there is none. */
  taken: number;
}

/**
 * Searches one partition. Most orders need at most one unknown write in a row, so longer runs are tried only after that
 * fails.
 *
 * @param stepsMax - The number of model evaluations after which the search gives up.
 */
export function search(model: Model, { keys, tasks }: Part, stepsMax: number): SearchResult {
  let steps = 0;
  for (let idleMax = 1; ; idleMax *= 2) {
    const attempt = new Search(model, keys, tasks, { stepsMax: stepsMax - steps, idleMax });
    const result = attempt.run();
    steps += result.steps;
    if (result.outcome !== 'illegal' || !attempt.leftOut) return { ...result, steps };
  }
}

interface Bounds {
  readonly stepsMax: number;
  /** The maximum number of consecutive unknown writes on which no operation depends yet. */
  readonly idleMax: number;
}

class Search {
  readonly #model: Model;
  readonly #tasks: readonly Task[];
  readonly #bounds: Bounds;
  readonly #list: EventList;
  /** The tasks with a known revision, in revision order. */
  readonly #ranked: readonly number[];
  readonly #rankOf: ReadonlyMap<number, number>;
  /** Maps an unknown write to the identical one that was called most recently before it. */
  readonly #twinOf: ReadonlyMap<number, number>;
  /** For each task, the tasks that must precede it in addition to the real-time order. */
  readonly #before: readonly (readonly number[])[];
  readonly #footprints: readonly Footprint[];
  /**
   * For each task, the unique values that it observed. `#pendingObservers` counts each value's observers not yet taken.
   */
  readonly #sawOnce: readonly (readonly number[])[];
  readonly #waitFor: Int32Array;
  readonly #isTaken: Uint8Array;
  /**
   * The visited configurations. The key omits the remaining unknown writes, and the value lists the sets that were
   * seen.
   */
  readonly #met = new Map<string, readonly ReadonlySet<number>[]>();
  readonly #order: number[] = [];
  readonly #frames: Frame[] = [];
  #rank = 0;
  #steps = 0;
  #leftOut = false;
  #answered = 0;
  readonly #answeredAll: number;
  #best: Omit<SearchResult, 'outcome' | 'steps'> = { prefix: [], blocked: null, open: [], states: [] };
  #bestCount = -1;

  constructor(model: Model, keys: readonly string[], tasks: readonly Task[], bounds: Bounds) {
    this.#model = model;
    this.#tasks = tasks;
    this.#bounds = bounds;
    this.#list = new EventList(tasks);
    this.#ranked = [...tasks.keys()]
      .filter((at) => model.hasOneLog && this.#told(at) > 0)
      .sort((a, b) => this.#told(a) - this.#told(b));
    this.#rankOf = new Map(this.#ranked.map((at, rank) => [at, rank]));
    this.#twinOf = twins(tasks);
    const placeOf = new Map(tasks.map((task, at) => [task, at]));
    this.#before = tasks.map((task) => [...task.after].flatMap((each) => placeOf.get(each) ?? []));
    this.#footprints = tasks.map((task) => footprintOf(task, keys));
    this.#sawOnce = tasks.map((task) => model.seenOnceBy(task));
    this.#waitFor = new Int32Array(model.onceCount);
    for (const seen of this.#sawOnce) for (const once of seen) this.#waitFor[once] = (this.#waitFor[once] ?? 0) + 1;
    this.#isTaken = new Uint8Array(tasks.length);
    this.#answeredAll = tasks.filter((task) => task.until !== Number.POSITIVE_INFINITY).length;
  }

  /** Whether `unusedWritesMax` pruned any branch. If so, an illegal outcome is not final. */
  get leftOut(): boolean {
    return this.#leftOut;
  }

  run(): SearchResult {
    if (this.#enter(this.#model.initial(), [])) return this.#result('legal');
    for (;;) {
      const frame = this.#frames.at(-1);
      if (frame === undefined) return this.#result('illegal');
      const next = this.#advance(frame);
      if (this.#steps > this.#bounds.stepsMax) return this.#result('unfinished');
      if (next === null) this.#leave(frame);
      else if (this.#enter(next.state, next.idle)) return this.#result('legal');
    }
  }

  #result(outcome: SearchResult['outcome']): SearchResult {
    if (outcome === 'legal') {
      const prefix = this.#order.map((at) => this.#task(at).op);
      return { outcome, steps: this.#steps, prefix, blocked: null, open: [], states: [] };
    }
    return { outcome, steps: this.#steps, ...this.#best };
  }

  /** Returns the unused writes after a candidate has led to `state`, or null if this branch can be pruned. */
  #idleAfter(frame: Frame, at: number, state: State): readonly number[] | null {
    const { output, told } = this.#task(at);
    const isMovable = output === null && told === 0 && state.last === frame.state.last;
    const left: number[] = [];
    for (const write of frame.idle) {
      const use = this.#useOf(write, at);
      if (use === 'covered' || (use === 'nothing' && !isMovable)) return null;
      if (use !== 'nothing') continue;
      if (at < write && !this.#isSure(at) && !this.#isSure(write)) return null; // the opposite order is tried instead
      left.push(write);
    }
    if (!isMovable) return left;
    if (left.length < this.#bounds.idleMax) return [...left, at];
    this.#leftOut = true;
    return null;
  }

  /**
   * Enters a state, and takes all read-only operations that match it. Returns true if all required tasks are now taken.
   *
   * @param pendingWrites - The unknown writes on which no operation depends yet.
   */
  #enter(state: State, unused: readonly number[]): boolean {
    const forced: number[] = [];
    for (let at = this.#list.firstCall(); at >= 0; at = this.#list.callAfter(at)) {
      const task = this.#task(at);
      if (!task.silent) continue;
      this.#steps++;
      if (!this.#model.agrees(state, task)) continue;
      this.#take(at);
      forced.push(at);
    }
    if (this.#answered === this.#answeredAll) return true;
    const window = this.#list.window();
    const idle = unused.filter((write) => !forced.some((at) => this.#useOf(write, at) === 'used'));
    const isVain = forced.length > 0 && idle.length > 0;
    const candidates = !isVain && this.#isNew(window, idle, state) ? this.#candidates(window) : [];
    this.#frames.push({ state, forced, idle, candidates, next: 0, ways: [], taken: -1 });
    return false;
  }

  /** Records the configuration. Returns false if it, or one with more unknown writes remaining, was already visited. */
  #isNew(window: readonly number[], idle: readonly number[], state: State): boolean {
    const sure = window.filter((at) => this.#isSure(at));
    const spare = new Set(window.filter((at) => !this.#isSure(at)));
    const text = `${sure.join()};${this.#list.firstReturn()};${idle.join()};${this.#model.textOf(state)}`;
    const before = this.#met.get(text) ?? [];
    if (before.some((other) => [...spare].every((at) => other.has(at)))) return false;
    this.#met.set(text, [...before, spare]);
    return true;
  }

  #isSure(at: number): boolean {
    return this.#task(at).until !== Number.POSITIVE_INFINITY;
  }

  /** Returns the tasks that may come next. Required ones are first, because most unknown writes are irrelevant. */
  #candidates(window: readonly number[]): number[] {
    const able = (this.#model.hasOneLog ? window : this.#pastOfFirst(window)).filter((at) => this.#mayBeNext(at));
    return [...able.filter((at) => this.#isSure(at)), ...able.filter((at) => !this.#isSure(at))];
  }

  /** Returns the operation that returns first, and transitively all operations that may have to precede it. */
  #pastOfFirst(window: readonly number[]): number[] {
    const past = new Set([this.#list.firstReturn()]);
    for (const later of past) {
      const needed = this.#before[later]?.find((at) => this.#isTaken[at] === 0);
      for (const at of window) {
        if (needed === undefined ? this.#mayMatter(at, later) : at === needed) past.add(at);
      }
    }
    return [...past];
  }

  #mayMatter(at: number, later: number): boolean {
    const [a, b] = [this.#footprints[at], this.#footprints[later]];
    return a !== undefined && b !== undefined && conflict(a, b) && this.#before[at]?.includes(later) !== true;
  }

  #mayBeNext(at: number): boolean {
    if (this.#task(at).silent) return false;
    if (this.#before[at]?.some((each) => this.#isTaken[each] === 0) === true) return false;
    const rank = this.#rankOf.get(at);
    if (rank !== undefined) return rank === this.#rank;
    const twin = this.#twinOf.get(at);
    return twin === undefined || this.#isTaken[twin] === 1;
  }

  #useOf(write: number, next: number): ReturnType<typeof useOf> {
    const [a, b] = [this.#footprints[write], this.#footprints[next]];
    return a === undefined || b === undefined ? 'used' : useOf(a, b);
  }

  /** Returns whether a write overwrites a unique value that a task not yet taken has observed. */
  #endsWhatIsSeen(before: State, after: State, at: number): boolean {
    return before.held.some((held, place) => {
      if (held === null || held.once < 0 || after.held[place] === held) return false;
      const own = this.#sawOnce[at]?.includes(held.once) === true ? 1 : 0;
      return (this.#waitFor[held.once] ?? 0) > own;
    });
  }

  /** Takes the frame's next transition. Returns null if none is left. */
  #advance(frame: Frame): Way | null {
    if (frame.taken >= 0) this.#putBack(frame.taken);
    for (;;) {
      const way = frame.ways.shift();
      if (way !== undefined) {
        this.#take(frame.taken);
        return way;
      }
      const at = frame.candidates[frame.next++];
      if (at === undefined) break;
      this.#steps++;
      frame.ways = this.#waysOn(frame, at);
      frame.taken = at;
    }
    frame.taken = -1;
    return null;
  }

  #waysOn(frame: Frame, at: number): Way[] {
    return this.#model.after(frame.state, this.#task(at), this.#nextTold(at)).flatMap((state): Way[] => {
      const idle = this.#idleAfter(frame, at, state);
      return idle === null || this.#endsWhatIsSeen(frame.state, state, at) ? [] : [{ state, idle }];
    });
  }

  #leave(frame: Frame): void {
    this.#noteDeadEnd(frame.state);
    for (const at of frame.forced.toReversed()) this.#putBack(at);
    this.#frames.pop();
  }

  #noteDeadEnd(state: State): void {
    if (this.#answered < this.#bestCount) return;
    if (this.#answered > this.#bestCount) {
      this.#bestCount = this.#answered;
      this.#best = {
        prefix: this.#order.map((at) => this.#task(at).op),
        blocked: this.#task(this.#list.firstReturn()).op,
        open: this.#list.window().map((at) => this.#task(at).op),
        states: [],
      };
    }
    const { states } = this.#best;
    if (states.length < STATES_KEPT_MAX && !states.some((each) => this.#sameHeld(each, state))) {
      this.#best = { ...this.#best, states: [...states, state] };
    }
  }

  #sameHeld(a: State, b: State): boolean {
    return a.held.every((held, place) => held === b.held[place]);
  }

  #take(at: number): void {
    this.#list.takeOut(at);
    this.#isTaken[at] = 1;
    for (const once of this.#sawOnce[at] ?? []) this.#waitFor[once] = (this.#waitFor[once] ?? 0) - 1;
    this.#order.push(at);
    if (this.#rankOf.has(at)) this.#rank++;
    if (this.#isSure(at)) this.#answered++;
  }

  /** Undoes the last `#take`. */
  #putBack(at: number): void {
    this.#list.putBack(at);
    this.#isTaken[at] = 0;
    for (const once of this.#sawOnce[at] ?? []) this.#waitFor[once] = (this.#waitFor[once] ?? 0) + 1;
    this.#order.pop();
    if (this.#rankOf.has(at)) this.#rank--;
    if (this.#isSure(at)) this.#answered--;
  }

  #nextTold(at: number): number {
    const next = this.#ranked[this.#rank];
    return next === undefined || next === at ? Number.POSITIVE_INFINITY : this.#told(next);
  }

  #told(at: number): number {
    return this.#task(at).told;
  }

  #task(at: number): Task {
    const task = this.#tasks[at];
    if (task === undefined) throw new RangeError(`no task has index ${at}`);
    return task;
  }
}

function twins(tasks: readonly Task[]): Map<number, number> {
  const latest = new Map<string, number>();
  const found = new Map<number, number>();
  const unknown = [...tasks.keys()].filter((at) => tasks[at]?.until === Number.POSITIVE_INFINITY);
  unknown.sort((a, b) => (tasks[a]?.op.call ?? 0) - (tasks[b]?.op.call ?? 0));
  for (const at of unknown) {
    const task = tasks[at];
    if (task === undefined || task.told > 0) continue;
    const text = textOfUnknown(task.op);
    const twin = latest.get(text);
    if (twin !== undefined) found.set(at, twin);
    latest.set(text, at);
  }
  return found;
}

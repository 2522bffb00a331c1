// Searches for an order of a partition's operations that is consistent with real time and with every result.
//
// The algorithm is that of Wing and Gong (1993) with Lowe's memoization (2017), as in Porcupine. Any operation that was
// called before the first remaining return may come next. The search "takes" one that the model (a sequential key-value
// store) accepts, by appending it to the order. It then continues, and backtracks at a dead end. It never enters a
// configuration (a model state with a set of taken operations) twice.
//
// Terms:
//
// - A partition is a set of keys with their operations, and a task is one of these operations. Plain numbers in lists
//   and maps are task indexes.
// - A task is "required" if it is known to have taken effect. Its `effectiveBy`, the point in the history by which it
//   did so, is then finite and serves as its return. The other tasks are "optional".
// - An "unknown write" is one with unknown outcome. It is optional unless another operation proves that it took effect.
//   Once taken, it is "unused" while no operation after it depends on it.
// - The "window" is the first remaining return and the remaining calls before it.
//
// These rules prune the search:
//
// - A configuration is memoized by its state and its window. The window determines the set of operations taken, since
//   all other earlier calls were taken and no later call can be. A configuration is also skipped if it differs from a
//   visited one only in having taken more unknown writes.
// - A read-only operation that matches the state is taken immediately, without alternatives. It changes nothing, so a
//   legal order in which it comes later stays legal when it is moved here.
// - If revisions increase across all keys, writes with a known revision are taken in revision order.
// - If revisions increase only per key, the search tries only the operation that returns first and those that may have
//   to precede it. All others can come later.
// - Identical unknown writes ("twins") are interchangeable, so they are taken in call order.
// - Consecutive unknown writes must be followed by an operation that depends on each of them, directly or transitively
//   (footprint.ts). Otherwise one of the writes could be postponed or omitted, since no operation has to follow it.
// - A unique value (one that is written to its key only once) is not overwritten until all tasks that saw it are taken.
import { EventList } from './event-list.js';
import { dependencyOn, type Footprint, footprintOf, footprintsConflict } from './footprint.js';
import type { Operation } from './history.js';
import type { Model, State } from './model.js';
import type { Partition } from './partition.js';
import type { Task } from './tasks.js';
import { equivalenceKey } from './unknown.js';

export interface SearchResult {
  readonly outcome: 'legal' | 'illegal' | 'unfinished';
  /** The number of model evaluations. */
  readonly steps: number;
  /** Of the legal prefixes found, one that contains the largest number of required operations. */
  readonly prefix: readonly Operation[];
  /** The operation that had to follow the prefix, but could not. */
  readonly blocked: Operation | null;
  /** The operations that were eligible to follow the prefix. */
  readonly candidates: readonly Operation[];
  /** A few of the states that prefixes of this length lead to. */
  readonly states: readonly State[];
}

const STATES_KEPT_MAX = 4;

/** One possible result of taking a candidate. */
interface Transition {
  readonly state: State;
  readonly unusedWrites: readonly number[];
}

/** A frame of the depth-first search: a state, and the candidates that may come next. */
interface Frame {
  readonly state: State;
  /** The read-only operations that were taken on entering the frame. */
  readonly takenReads: readonly number[];
  /** The unknown writes taken before this frame on which no operation depends yet. */
  readonly unusedWrites: readonly number[];
  readonly candidates: readonly number[];
  nextCandidate: number;
  /** The untried transitions of the current candidate. */
  transitions: Transition[];
  /** The candidate that is taken while deeper frames are searched, or -1 if there is none. */
  taken: number;
}

/**
 * Searches one partition. Most orders need at most one unknown write in a row, so longer runs are tried only after that
 * fails. Such a failure can be expensive to prove, so an attempt that has left out a run gets only half of the steps
 * that remain then. An unfinished search reports the longest prefix of any attempt.
 *
 * @param stepsMax - The number of model evaluations after which the search gives up.
 */
export function search(model: Model, { keys, tasks }: Partition, stepsMax: number): SearchResult {
  let steps = 0;
  let furthest: SearchResult | undefined;
  for (let unusedWritesMax = 1; ; unusedWritesMax *= 2) {
    const attempt = new Search(model, keys, tasks, { stepsMax: stepsMax - steps, unusedWritesMax });
    const result = attempt.run();
    steps += result.steps;
    if (furthest === undefined || result.prefix.length > furthest.prefix.length) furthest = result;
    if (result.outcome === 'legal' || !attempt.wasTruncated)
      return { ...(result.outcome === 'unfinished' ? furthest : result), outcome: result.outcome, steps };
  }
}

interface Bounds {
  readonly stepsMax: number;
  /** The maximum number of consecutive unknown writes on which no operation depends yet. */
  readonly unusedWritesMax: number;
}

class Search {
  readonly #model: Model;
  readonly #tasks: readonly Task[];
  readonly #bounds: Bounds;
  readonly #events: EventList;
  /** The tasks with a known revision, in revision order. */
  readonly #byRevision: readonly number[];
  readonly #revisionRankOf: ReadonlyMap<number, number>;
  /** Maps an unknown write to the identical one that was called most recently before it. */
  readonly #previousTwin: ReadonlyMap<number, number>;
  /** For each task, the tasks that must precede it in addition to the real-time order. */
  readonly #predecessors: readonly (readonly number[])[];
  /** For each task, the keys that it reads and writes. */
  readonly #footprints: readonly Footprint[];
  /** For each task, the ids of the unique values that it observed. */
  readonly #uniqueValuesSeen: readonly (readonly number[])[];
  /** For each unique value, the number of its observers that are not taken yet. */
  readonly #pendingObservers: Int32Array;
  readonly #isTaken: Uint8Array;
  /**
   * The visited configurations. The key describes everything but the unknown writes that remain. The value lists each
   * set of remaining unknown writes with which the key was visited.
   */
  readonly #visited = new Map<string, readonly ReadonlySet<number>[]>();
  readonly #order: number[] = [];
  readonly #frames: Frame[] = [];
  /** The position in `#byRevision` of the next write to take. */
  #nextRevisionRank = 0;
  #steps = 0;
  #stepsMax: number;
  #wasTruncated = false;
  #requiredTaken = 0;
  readonly #requiredTotal: number;
  #best: Omit<SearchResult, 'outcome' | 'steps'> = { prefix: [], blocked: null, candidates: [], states: [] };
  #bestRequiredTaken = -1;

  constructor(model: Model, keys: readonly string[], tasks: readonly Task[], bounds: Bounds) {
    this.#model = model;
    this.#tasks = tasks;
    this.#bounds = bounds;
    this.#stepsMax = bounds.stepsMax;
    this.#events = new EventList(tasks);
    this.#byRevision = [...tasks.keys()]
      .filter((taskIndex) => model.hasGlobalRevisions && this.#revisionOf(taskIndex) > 0)
      .sort((a, b) => this.#revisionOf(a) - this.#revisionOf(b));
    this.#revisionRankOf = new Map(this.#byRevision.map((taskIndex, rank) => [taskIndex, rank]));
    this.#previousTwin = findTwins(tasks);
    const indexOf = new Map(tasks.map((task, taskIndex) => [task, taskIndex]));
    this.#predecessors = tasks.map((task) => [...task.predecessors].flatMap((item) => indexOf.get(item) ?? []));
    this.#footprints = tasks.map((task) => footprintOf(task, keys));
    this.#uniqueValuesSeen = tasks.map((task) => model.uniqueValuesSeenBy(task));
    this.#pendingObservers = new Int32Array(model.uniqueValueCount);
    for (const valueIds of this.#uniqueValuesSeen)
      for (const valueId of valueIds) this.#pendingObservers[valueId] = (this.#pendingObservers[valueId] ?? 0) + 1;
    this.#isTaken = new Uint8Array(tasks.length);
    this.#requiredTotal = tasks.filter((task) => task.effectiveBy !== Number.POSITIVE_INFINITY).length;
  }

  /** Whether `unusedWritesMax` pruned any branch. If so, only a legal outcome is final. */
  get wasTruncated(): boolean {
    return this.#wasTruncated;
  }

  run(): SearchResult {
    if (this.#enter(this.#model.initial(), [])) return this.#result('legal');
    for (;;) {
      const frame = this.#frames.at(-1);
      if (frame === undefined) return this.#result('illegal');
      const next = this.#advance(frame);
      if (this.#steps > this.#stepsMax) return this.#result('unfinished');
      if (next === null) this.#backtrack(frame);
      else if (this.#enter(next.state, next.unusedWrites)) return this.#result('legal');
    }
  }

  #result(outcome: SearchResult['outcome']): SearchResult {
    if (outcome === 'legal') {
      const prefix = this.#order.map((taskIndex) => this.#task(taskIndex).op);
      return { outcome, steps: this.#steps, prefix, blocked: null, candidates: [], states: [] };
    }
    return { outcome, steps: this.#steps, ...this.#best };
  }

  /**
   * Returns the unused writes after a candidate has led to `state`, or null if this branch can be pruned. The candidate
   * is "movable" if it is an unknown write that has no known revision and did not advance the state's last observed
   * revision, so that nothing fixes its position. A movable candidate joins the unused writes.
   */
  #unusedWritesAfter(frame: Frame, taskIndex: number, state: State): readonly number[] | null {
    const { output, knownRevision } = this.#task(taskIndex);
    const isMovable = output === null && knownRevision === 0 && state.lastRevision === frame.state.lastRevision;
    const stillUnused: number[] = [];
    for (const write of frame.unusedWrites) {
      const dependency = this.#dependencyOn(write, taskIndex);
      if (dependency === 'overwritten' || (dependency === 'independent' && !isMovable)) return null;
      if (dependency !== 'independent') continue;
      // Independent optional writes commute, so only ascending task order is tried.
      if (taskIndex < write && !this.#isRequired(taskIndex) && !this.#isRequired(write)) return null;
      stillUnused.push(write);
    }
    if (!isMovable) return stillUnused;
    if (stillUnused.length < this.#bounds.unusedWritesMax) return [...stillUnused, taskIndex];
    if (!this.#wasTruncated) this.#stepsMax -= (this.#stepsMax - this.#steps) / 2;
    this.#wasTruncated = true;
    return null;
  }

  /**
   * Enters a state, and takes all read-only operations that match it. Returns true if all required tasks are now taken.
   *
   * @param unusedBefore - The unused writes before those operations are taken.
   */
  #enter(state: State, unusedBefore: readonly number[]): boolean {
    const takenReads: number[] = [];
    for (let taskIndex = this.#events.firstCall(); taskIndex >= 0; taskIndex = this.#events.callAfter(taskIndex)) {
      const task = this.#task(taskIndex);
      if (!task.isReadOnly) continue;
      this.#steps++;
      if (!this.#model.isConsistentRead(state, task)) continue;
      this.#take(taskIndex);
      takenReads.push(taskIndex);
    }
    if (this.#requiredTaken === this.#requiredTotal) return true;
    const window = this.#events.window();
    const unusedWrites = unusedBefore.filter(
      (write) => !takenReads.some((taskIndex) => this.#dependencyOn(write, taskIndex) === 'dependent'),
    );
    // Prune if reads were taken, but an unknown write before them is still unused.
    const readsLeftWriteUnused = takenReads.length > 0 && unusedWrites.length > 0;
    const candidates =
      !readsLeftWriteUnused && this.#markVisited(window, unusedWrites, state) ? this.#candidates(window) : [];
    this.#frames.push({ state, takenReads, unusedWrites, candidates, nextCandidate: 0, transitions: [], taken: -1 });
    return false;
  }

  /**
   * Records the configuration. Returns false if the same configuration, or one with more unknown writes remaining, was
   * already visited.
   */
  #markVisited(window: readonly number[], unusedWrites: readonly number[], state: State): boolean {
    const required = window.filter((taskIndex) => this.#isRequired(taskIndex));
    const optional = new Set(window.filter((taskIndex) => !this.#isRequired(taskIndex)));
    const key = `${required.join()};${this.#events.firstReturn()};${unusedWrites.join()};${this.#model.serialize(state)}`;
    const visited = this.#visited.get(key) ?? [];
    if (visited.some((other) => [...optional].every((taskIndex) => other.has(taskIndex)))) return false;
    this.#visited.set(key, [...visited, optional]);
    return true;
  }

  #isRequired(taskIndex: number): boolean {
    return this.#task(taskIndex).effectiveBy !== Number.POSITIVE_INFINITY;
  }

  /** Returns the tasks that may come next. Required ones are first, because most unknown writes are irrelevant. */
  #candidates(window: readonly number[]): number[] {
    const eligible = (this.#model.hasGlobalRevisions ? window : this.#dependenciesOfFirstReturn(window)).filter(
      (taskIndex) => this.#mayBeNext(taskIndex),
    );
    return [
      ...eligible.filter((taskIndex) => this.#isRequired(taskIndex)),
      ...eligible.filter((taskIndex) => !this.#isRequired(taskIndex)),
    ];
  }

  /** Returns the operation that returns first, and transitively all operations that may have to precede it. */
  #dependenciesOfFirstReturn(window: readonly number[]): number[] {
    const dependencies = new Set([this.#events.firstReturn()]);
    for (const later of dependencies) {
      // If `later` still waits for a known predecessor, follow only that one. The loop also visits the tasks that it
      // adds.
      const missingPredecessor = this.#predecessors[later]?.find((taskIndex) => this.#isTaken[taskIndex] === 0);
      for (const taskIndex of window) {
        if (
          missingPredecessor === undefined ? this.#mayHaveToPrecede(taskIndex, later) : taskIndex === missingPredecessor
        )
          dependencies.add(taskIndex);
      }
    }
    return [...dependencies];
  }

  #mayHaveToPrecede(taskIndex: number, later: number): boolean {
    const [a, b] = [this.#footprints[taskIndex], this.#footprints[later]];
    return (
      a !== undefined &&
      b !== undefined &&
      footprintsConflict(a, b) &&
      this.#predecessors[taskIndex]?.includes(later) !== true
    );
  }

  #mayBeNext(taskIndex: number): boolean {
    if (this.#task(taskIndex).isReadOnly) return false;
    if (this.#predecessors[taskIndex]?.some((item) => this.#isTaken[item] === 0) === true) return false;
    const rank = this.#revisionRankOf.get(taskIndex);
    if (rank !== undefined) return rank === this.#nextRevisionRank;
    const twin = this.#previousTwin.get(taskIndex);
    return twin === undefined || this.#isTaken[twin] === 1;
  }

  #dependencyOn(write: number, next: number): ReturnType<typeof dependencyOn> {
    const [a, b] = [this.#footprints[write], this.#footprints[next]];
    return a === undefined || b === undefined ? 'dependent' : dependencyOn(a, b);
  }

  /** Returns whether a write overwrites a unique value that a task not yet taken has observed. */
  #overwritesValueStillNeeded(before: State, after: State, taskIndex: number): boolean {
    return before.entries.some((entry, keyIndex) => {
      // `uniqueValueId` is -1 for a value that is not unique.
      if (entry === null || entry.uniqueValueId < 0 || after.entries[keyIndex] === entry) return false;
      const ownObservations = this.#uniqueValuesSeen[taskIndex]?.includes(entry.uniqueValueId) === true ? 1 : 0;
      return (this.#pendingObservers[entry.uniqueValueId] ?? 0) > ownObservations;
    });
  }

  /** Takes the frame's next transition. Returns null if none is left. */
  #advance(frame: Frame): Transition | null {
    if (frame.taken >= 0) this.#undoTake(frame.taken);
    for (;;) {
      const transition = frame.transitions.shift();
      if (transition !== undefined) {
        this.#take(frame.taken);
        return transition;
      }
      const taskIndex = frame.candidates[frame.nextCandidate++];
      if (taskIndex === undefined) break;
      this.#steps++;
      frame.transitions = this.#transitionsFor(frame, taskIndex);
      frame.taken = taskIndex;
    }
    frame.taken = -1;
    return null;
  }

  #transitionsFor(frame: Frame, taskIndex: number): Transition[] {
    return this.#model
      .nextStates(frame.state, this.#task(taskIndex), this.#nextKnownRevision(taskIndex))
      .flatMap((state): Transition[] => {
        const unusedWrites = this.#unusedWritesAfter(frame, taskIndex, state);
        return unusedWrites === null || this.#overwritesValueStillNeeded(frame.state, state, taskIndex)
          ? []
          : [{ state, unusedWrites }];
      });
  }

  #backtrack(frame: Frame): void {
    this.#recordDeadEnd(frame.state);
    for (const taskIndex of frame.takenReads.toReversed()) this.#undoTake(taskIndex);
    this.#frames.pop();
  }

  #recordDeadEnd(state: State): void {
    if (this.#requiredTaken < this.#bestRequiredTaken) return;
    if (this.#requiredTaken > this.#bestRequiredTaken) {
      this.#bestRequiredTaken = this.#requiredTaken;
      this.#best = {
        prefix: this.#order.map((taskIndex) => this.#task(taskIndex).op),
        blocked: this.#task(this.#events.firstReturn()).op,
        candidates: this.#events.window().map((taskIndex) => this.#task(taskIndex).op),
        states: [],
      };
    }
    const { states } = this.#best;
    if (states.length < STATES_KEPT_MAX && !states.some((item) => this.#haveSameEntries(item, state))) {
      this.#best = { ...this.#best, states: [...states, state] };
    }
  }

  #haveSameEntries(a: State, b: State): boolean {
    return a.entries.every((entry, keyIndex) => entry === b.entries[keyIndex]);
  }

  #take(taskIndex: number): void {
    this.#events.remove(taskIndex);
    this.#isTaken[taskIndex] = 1;
    for (const valueId of this.#uniqueValuesSeen[taskIndex] ?? [])
      this.#pendingObservers[valueId] = (this.#pendingObservers[valueId] ?? 0) - 1;
    this.#order.push(taskIndex);
    if (this.#revisionRankOf.has(taskIndex)) this.#nextRevisionRank++;
    if (this.#isRequired(taskIndex)) this.#requiredTaken++;
  }

  /** Undoes the last `#take`. */
  #undoTake(taskIndex: number): void {
    this.#events.restore(taskIndex);
    this.#isTaken[taskIndex] = 0;
    for (const valueId of this.#uniqueValuesSeen[taskIndex] ?? [])
      this.#pendingObservers[valueId] = (this.#pendingObservers[valueId] ?? 0) + 1;
    this.#order.pop();
    if (this.#revisionRankOf.has(taskIndex)) this.#nextRevisionRank--;
    if (this.#isRequired(taskIndex)) this.#requiredTaken--;
  }

  /**
   * Returns the lowest known revision that is not taken yet, as an upper bound for this task's revision. Infinity if
   * there is none, or if it is the task's own.
   */
  #nextKnownRevision(taskIndex: number): number {
    const next = this.#byRevision[this.#nextRevisionRank];
    return next === undefined || next === taskIndex ? Number.POSITIVE_INFINITY : this.#revisionOf(next);
  }

  #revisionOf(taskIndex: number): number {
    return this.#task(taskIndex).knownRevision;
  }

  #task(taskIndex: number): Task {
    const task = this.#tasks[taskIndex];
    if (task === undefined) throw new RangeError(`no task has index ${taskIndex}`);
    return task;
  }
}

/** Maps each optional write to the identical one that was called most recently before it, if any. */
function findTwins(tasks: readonly Task[]): Map<number, number> {
  const latestByInput = new Map<string, number>();
  const previousTwin = new Map<number, number>();
  const unknownWrites = [...tasks.keys()].filter(
    (taskIndex) => tasks[taskIndex]?.effectiveBy === Number.POSITIVE_INFINITY,
  );
  unknownWrites.sort((a, b) => (tasks[a]?.op.call ?? 0) - (tasks[b]?.op.call ?? 0));
  for (const taskIndex of unknownWrites) {
    const task = tasks[taskIndex];
    if (task === undefined || task.knownRevision > 0) continue;
    const key = equivalenceKey(task.op);
    const twin = latestByInput.get(key);
    if (twin !== undefined) previousTwin.set(taskIndex, twin);
    latestByInput.set(key, taskIndex);
  }
  return previousTwin;
}

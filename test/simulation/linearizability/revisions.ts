// Checks what revisions alone prove about the order of writes and about the states that reads observed. This needs no
// linearizability search (search.ts).
//
// A revision is a command's position in the single log that all replicas apply, so writes take effect in revision order
// regardless of their keys. An entry is a key's value with the revision of its last write. For all completed operations
// it follows that:
//
// - No two writes have the same revision. A write's revision exceeds every revision that was returned before its call.
// - An entry with revision r has the value that write r produced, and that write was called before the entry was
//   observed.
// - A read observes all its keys at one log prefix. The prefix includes the `minRevision` that the read requested.
//   Unless the read allowed stale data, it also includes every revision that was returned before the read's call.
//
// These checks complement the search, which cannot check stale reads, and which relates two keys only if multi-key
// operations link them. Writes with an unknown revision (represented as 0) weaken these checks, but never cause a false
// violation.
import type { History, ObservedEntry, Operation } from './history.js';
import { describe, describeObserved } from './report.js';
import { isRead, isStale, keysWithin, observationsOf, outputOf, type Task, tasksOf } from './tasks.js';
import { type KeyWrite, type Timeline, Timelines } from './timeline.js';

export interface RevisionViolation {
  readonly violation: string;
  readonly operation: Operation;
}

export interface RevisionOptions {
  /** Whether a stale read must be at least as new as every revision that its client observed earlier. */
  readonly sessions: boolean;
}

/** An inclusive range of log prefixes, each identified by the revision of its last write. */
interface RevisionInterval {
  readonly from: number;
  readonly to: number;
  /** The write that ends the interval, if there is one. */
  readonly endedBy: KeyWrite | undefined;
}

/**
 * A "floor": the highest revision returned so far, which later operations must reflect, and the operation that returned
 * it.
 */
interface RevisionFloor {
  readonly revision: number;
  readonly source: Operation | null;
}

const NO_FLOOR: RevisionFloor = { revision: 0, source: null };

/**
 * Returns the first violation, or null if there is none.
 *
 * @param tasks - The history's operations as prepared for the search (tasks.ts), before it drops the irrelevant ones.
 * @param keys - All keys of the history, sorted.
 */
export function checkRevisions(
  history: History,
  tasks: readonly Task[],
  keys: readonly string[],
  options: RevisionOptions,
): RevisionViolation | null {
  return new RevisionCheck(history, tasks, keys, options).run();
}

class RevisionCheck {
  readonly #history: History;
  readonly #tasks: readonly Task[];
  readonly #keys: readonly string[];
  /** The writes to each key. */
  readonly #timelines: Timelines;
  readonly #checksStaleReadsPerClient: boolean;
  /** For each operation, the highest revision that was returned to any client before its call. */
  readonly #globalFloors = new Map<Operation, RevisionFloor>();
  /** Like `#globalFloors`, but counts only the revisions returned to the operation's own client. */
  readonly #clientFloors = new Map<Operation, RevisionFloor>();
  /** The completed write that reported each revision. */
  readonly #writeByRevision = new Map<number, Operation>();
  readonly #valueByRevisionAndKey = new Map<string, { readonly value: string; readonly op: Operation }>();

  constructor(history: History, tasks: readonly Task[], keys: readonly string[], options: RevisionOptions) {
    this.#history = history;
    this.#tasks = tasks;
    this.#keys = keys;
    this.#timelines = new Timelines(tasks, keys);
    this.#checksStaleReadsPerClient = options.sessions;
  }

  run(): RevisionViolation | null {
    this.#computeFloors();
    return this.#checkWrites() ?? this.#checkObservations();
  }

  /**
   * Computes the floors in one sweep over the history. `op.call` and `op.return` are positions in the order of events,
   * and a call and a return at the same position count as concurrent. `outputOf` is null unless the operation
   * succeeded.
   */
  #computeFloors(): void {
    const calls = this.#history.toSorted((a, b) => a.call - b.call);
    const returns = this.#history.filter((op) => outputOf(op) !== null).sort((a, b) => a.return - b.return);
    let floor = NO_FLOOR;
    const floorByClient = new Map<number, RevisionFloor>();
    let returnIndex = 0;
    for (const op of calls) {
      for (
        let next = returns[returnIndex];
        next !== undefined && next.return < op.call;
        next = returns[++returnIndex]
      ) {
        const candidate = { revision: maxRevisionOf(next), source: next };
        if (candidate.revision > floor.revision) floor = candidate;
        if (candidate.revision > (floorByClient.get(next.client) ?? NO_FLOOR).revision)
          floorByClient.set(next.client, candidate);
      }
      this.#globalFloors.set(op, floor);
      this.#clientFloors.set(op, floorByClient.get(op.client) ?? NO_FLOOR);
    }
  }

  #checkWrites(): RevisionViolation | null {
    for (const { op, output, knownRevision } of this.#tasks) {
      if (output === null || knownRevision === 0) continue;
      const writer = this.#writeByRevision.get(knownRevision);
      if (writer !== undefined)
        return violationAt(op, `revision ${knownRevision} was also returned for ${describe(writer)}`);
      this.#writeByRevision.set(knownRevision, op);
    }
    for (const { op, output, knownRevision } of this.#tasks) {
      const { revision, source } = this.#globalFloors.get(op) ?? NO_FLOOR;
      if (knownRevision === 0 || knownRevision > revision || source === null) continue;
      const observedText = output === null ? ` (it was observed with revision ${knownRevision})` : '';
      return violationAt(op, `revision ${revision} was returned before its call${observedText}: ${describe(source)}`);
    }
    return null;
  }

  #checkObservations(): RevisionViolation | null {
    for (const op of this.#history) {
      if (outputOf(op) === null) continue;
      for (const { key, observed } of observationsOf(op)) {
        const reason =
          observed === null
            ? null
            : (this.#checkEntryWasWritten(op, key, observed) ?? this.#checkValueIsConsistent(op, key, observed));
        if (reason !== null) return violationAt(op, reason);
      }
      const reason = this.#checkPointInTime(op);
      if (reason !== null) return violationAt(op, reason);
    }
    return null;
  }

  /** Returns an error if no write can have produced this entry before it was observed, and null otherwise. */
  #checkEntryWasWritten(op: Operation, key: string, observed: ObservedEntry): string | null {
    const timeline = this.#timelines.of(key);
    const { revision, value } = observed;
    const write = revision === undefined ? undefined : timeline.writeAt(revision);
    if (write !== undefined) {
      if (write.task.op.call > op.return) return writtenLater(write);
      // 'an entry' means that the key certainly exists after the write.
      const matchesWrite = write.result === 'an entry' && (value === undefined || write.canProduce(value));
      return matchesWrite ? null : `revision ${write.revision} belongs to ${describe(write.task.op)}`;
    }
    const writer = this.#writeByRevision.get(revision ?? 0);
    if (writer !== undefined) return `revision ${revision} belongs to ${describe(writer)}`;
    const candidates = timeline
      .possibleWriters(observed)
      .filter((write) => revision === undefined || write.revision === 0);
    if (candidates.some((write) => write.task.op.call <= op.return)) return null;
    const later = candidates[0];
    if (later !== undefined) return writtenLater(later);
    return `no write produced ${describeObserved(observed)} at ${key}${this.#describeRejectedWriter(key, observed)}`;
  }

  /** Returns a suffix for the error message if a write that was reported as not applied would explain the entry. */
  #describeRejectedWriter(key: string, observed: ObservedEntry): string {
    const rejected = this.#history.filter((op) => op.outcome === 'not-applied' && !isRead(op.input));
    const [write] = new Timelines(tasksOf(rejected.map((op) => ({ ...op, outcome: 'unknown' }))), this.#keys)
      .of(key)
      .possibleWriters(observed);
    return write === undefined ? '' : `, except one that was rejected: ${describe(write.task.op)}`;
  }

  /** Returns an error if another operation observed a different value at the same revision, and null otherwise. */
  #checkValueIsConsistent(op: Operation, key: string, observed: ObservedEntry): string | null {
    if (observed.revision === undefined || observed.value === undefined) return null;
    const mapKey = `${observed.revision} ${key}`;
    const first = this.#valueByRevisionAndKey.get(mapKey);
    if (first === undefined) this.#valueByRevisionAndKey.set(mapKey, { value: observed.value, op });
    if (first === undefined || first.value === observed.value) return null;
    return `${key} had a different value at revision ${observed.revision} in: ${describe(first.op)}`;
  }

  /**
   * Returns an error if no single log prefix explains all of the operation's observations, and null otherwise.
   *
   * Each observation narrows the interval `[from, to]` of possible prefixes. For the error message, `reason` describes
   * what set `from`, and `overwrite` is the write that set `to`. Observations that fit several intervals are checked at
   * the end.
   */
  #checkPointInTime(op: Operation): string | null {
    let { from, to, reason } = this.#allowedInterval(op);
    let overwrite: { readonly key: string; readonly by: KeyWrite } | undefined;
    const ambiguous: {
      readonly key: string;
      readonly observed: ObservedEntry | null;
      readonly intervals: readonly RevisionInterval[];
    }[] = [];
    for (const { key, observed } of this.#observedKeys(op)) {
      const intervals = intervalsOf(this.#timelines.of(key), observed, op);
      if (intervals === null) continue;
      const [firstInterval, ...others] = intervals;
      if (firstInterval === undefined) return `${key} never had ${describeObserved(observed)}`;
      if (others.length > 0) {
        ambiguous.push({ key, observed, intervals });
        continue;
      }
      if (firstInterval.from > from) {
        from = firstInterval.from;
        reason = () => `it observed ${key} at revision ${firstInterval.from} or later`;
      }
      if (firstInterval.to >= to) continue;
      to = firstInterval.to;
      overwrite = firstInterval.endedBy === undefined ? undefined : { key, by: firstInterval.endedBy };
    }
    if (from > to) {
      if (overwrite === undefined) return `${reason()}, and it cannot reflect a revision after ${to}`;
      return `${reason()}, and ${describeOverwrite(overwrite.key, overwrite.by)}`;
    }
    const conflicting = ambiguous.find(
      ({ intervals }) => !intervals.some((interval) => interval.from <= to && interval.to >= from),
    );
    if (conflicting === undefined) return null;
    const overwriter = conflicting.intervals.findLast((interval) => interval.to < from)?.endedBy;
    if (overwriter === undefined)
      return `${reason()}, and ${conflicting.key} did not have ${describeObserved(conflicting.observed)} from then on`;
    return `${reason()}, and ${describeOverwrite(conflicting.key, overwriter)}`;
  }

  /** Returns the log prefixes that the operation may have observed, regardless of the values in its result. */
  #allowedInterval(op: Operation): { from: number; to: number; reason: () => string } {
    const { input } = op;
    const output = outputOf(op);
    if (output?.revision !== undefined) {
      // This is a write, whose observations (such as the previous value) are from just before it.
      const before = output.revision - 1;
      return { from: before, to: before, reason: () => 'it must observe the state directly before its own revision' };
    }
    const floor =
      isStale(input) && !this.#checksStaleReadsPerClient
        ? NO_FLOOR
        : (isStale(input) ? this.#clientFloors : this.#globalFloors).get(op);
    const { revision, source } = floor ?? NO_FLOOR;
    const minRevision = input.op === 'get' || input.op === 'scan' ? (input.minRevision ?? 0) : 0;
    const to = Number.POSITIVE_INFINITY;
    if (minRevision > revision)
      return { from: minRevision, to, reason: () => `it must reflect revision ${minRevision} or later` };
    const sourceText = (): string => (source === null ? '' : ` (${describe(source)})`);
    return { from: revision, to, reason: () => `revision ${revision} was returned before its call${sourceText()}` };
  }

  /** Yields an operation's observations. For a scan, also yields the keys that it skipped, as absent. */
  *#observedKeys(op: Operation): Generator<{ readonly key: string; readonly observed: ObservedEntry | null }> {
    yield* observationsOf(op);
    const { input } = op;
    if (input.op !== 'scan') return;
    const output = outputOf(op);
    const entries = output?.entries ?? [];
    const returnedKeys = new Set(entries.map((observed) => observed?.key));
    const endsEarly = output?.more === true || entries.length >= (input.limit ?? Number.POSITIVE_INFINITY);
    let coveredKeys = keysWithin(input, this.#keys);
    const last = entries.at(-1)?.key;
    if (endsEarly) {
      const index = last === undefined ? 0 : coveredKeys.indexOf(last);
      coveredKeys = input.reverse === true ? coveredKeys.slice(index) : coveredKeys.slice(0, index + 1);
    }
    for (const key of coveredKeys) if (!returnedKeys.has(key)) yield { key, observed: null };
  }
}

function violationAt(operation: Operation, reason: string): RevisionViolation {
  return { violation: `${describe(operation)}, but ${reason}`, operation };
}

function describeOverwrite(key: string, { revision, task }: KeyWrite): string {
  return `${key} was written at revision ${revision}: ${describe(task.op)}`;
}

function writtenLater({ task }: KeyWrite): string {
  return `that entry was written later, by ${describe(task.op)}`;
}

function maxRevisionOf(op: Operation): number {
  let greatest = outputOf(op)?.revision ?? 0;
  for (const { observed } of observationsOf(op)) greatest = Math.max(greatest, observed?.revision ?? 0);
  return greatest;
}

/**
 * Returns the intervals in which a key can match the observation. Returns null if a write of unknown revision may have
 * produced the observation, which then proves nothing.
 */
function intervalsOf(timeline: Timeline, observed: ObservedEntry | null, reader: Operation): RevisionInterval[] | null {
  const intervalFrom = (from: number): RevisionInterval => {
    // Skips range deletions with a limit, which may not have reached this key.
    const endedBy = timeline.nextCertainWrite(from);
    return { from, to: endedBy === undefined ? Number.POSITIVE_INFINITY : endedBy.revision - 1, endedBy };
  };
  if (observed?.revision !== undefined) return [intervalFrom(observed.revision)];
  const candidates = timeline
    .possibleWriters(observed)
    .filter(({ task }) => task.op.call <= reader.return && task.op !== reader);
  if (candidates.some((write) => write.revision === 0)) return null;
  const intervals = candidates.map((write) => intervalFrom(write.revision)).sort((a, b) => a.from - b.from);
  // A key is also absent before its first write.
  return observed === null ? [intervalFrom(0), ...intervals] : intervals;
}

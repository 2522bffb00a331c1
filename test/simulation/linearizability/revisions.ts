// Checks, without a search, what revisions prove about the order of writes and the states that reads observed.
//
// A revision is a command's position in the single log that all replicas apply, so writes take effect in revision order
// regardless of their keys. For all completed operations it follows that:
//
// - No two writes have the same revision. A write's revision exceeds every revision that was returned before its call.
// - An entry with revision r has the value that write r produced, and that write was called before the entry was
//   observed.
// - A read observes all its keys at one log prefix. The prefix includes `minRevision` and, unless the read is stale,
//   every revision that was returned before its call.
//
// The search cannot check stale reads, and checks the other rules only within a partition. Operations with an unknown
// revision weaken these checks, but never cause a false violation.
import type { History, Operation, Seen } from './history.js';
import { describe, seenText } from './report.js';
import { isRead, isStale, keysWithin, observationsOf, outputOf, type Task, tasksOf } from './tasks.js';
import { type Stroke, type Timeline, Timelines } from './timeline.js';

export interface Finding {
  readonly finding: string;
  readonly operation: Operation;
}

export interface RevisionOptions {
  /** Whether a stale read must be at least as new as every revision that its client observed earlier. */
  readonly sessions: boolean;
}

/** An inclusive range of log prefixes, each identified by the revision of its last write. */
interface Span {
  readonly from: number;
  readonly to: number;
  /** The write that ends the interval, if there is one. */
  readonly end: Stroke | undefined;
}

/** A lower bound for revisions, and the operation that returned it. */
interface Floor {
  readonly revision: number;
  readonly by: Operation | null;
}

const NO_FLOOR: Floor = { revision: 0, by: null };

/**
 * Returns the first violation, or null if there is none.
 *
 * @param tasks - All tasks of the history, including those that the search may drop.
 * @param keys - All keys of the history, sorted.
 */
export function checkRevisions(
  history: History,
  tasks: readonly Task[],
  keys: readonly string[],
  options: RevisionOptions,
): Finding | null {
  return new RevisionCheck(history, tasks, keys, options).run();
}

class RevisionCheck {
  readonly #history: History;
  readonly #tasks: readonly Task[];
  readonly #keys: readonly string[];
  readonly #lines: Timelines;
  readonly #sessions: boolean;
  /**
   * For each operation, the highest revision that was returned before its call: to any client, and to its own client.
   */
  readonly #known = new Map<Operation, Floor>();
  readonly #knownToClient = new Map<Operation, Floor>();
  /** The completed write that reported each revision. */
  readonly #owners = new Map<number, Operation>();
  readonly #valueAt = new Map<string, { readonly value: string; readonly op: Operation }>();

  constructor(history: History, tasks: readonly Task[], keys: readonly string[], options: RevisionOptions) {
    this.#history = history;
    this.#tasks = tasks;
    this.#keys = keys;
    this.#lines = new Timelines(tasks, keys);
    this.#sessions = options.sessions;
  }

  run(): Finding | null {
    this.#sweep();
    return this.#checkWrites() ?? this.#checkAnswers();
  }

  /** Computes the floors in one sweep over real time. A call and a return at the same position count as concurrent. */
  #sweep(): void {
    const calls = this.#history.toSorted((a, b) => a.call - b.call);
    const returns = this.#history.filter((op) => outputOf(op) !== null).sort((a, b) => a.return - b.return);
    let floor = NO_FLOOR;
    const clients = new Map<number, Floor>();
    let done = 0;
    for (const op of calls) {
      for (let next = returns[done]; next !== undefined && next.return < op.call; next = returns[++done]) {
        const known = { revision: greatestIn(next), by: next };
        if (known.revision > floor.revision) floor = known;
        if (known.revision > (clients.get(next.client) ?? NO_FLOOR).revision) clients.set(next.client, known);
      }
      this.#known.set(op, floor);
      this.#knownToClient.set(op, clients.get(op.client) ?? NO_FLOOR);
    }
  }

  #checkWrites(): Finding | null {
    for (const { op, output, told } of this.#tasks) {
      if (output === null || told === 0) continue;
      const owner = this.#owners.get(told);
      if (owner !== undefined) return finding(op, `revision ${told} was also returned for ${describe(owner)}`);
      this.#owners.set(told, op);
    }
    for (const { op, output, told } of this.#tasks) {
      const { revision, by } = this.#known.get(op) ?? NO_FLOOR;
      if (told === 0 || told > revision || by === null) continue;
      const seen = output === null ? ` (it was observed with revision ${told})` : '';
      return finding(op, `revision ${revision} was returned before its call${seen}: ${describe(by)}`);
    }
    return null;
  }

  #checkAnswers(): Finding | null {
    for (const op of this.#history) {
      if (outputOf(op) === null) continue;
      for (const { key, seen } of observationsOf(op)) {
        const why = seen === null ? null : (this.#whyNever(op, key, seen) ?? this.#whyOther(op, key, seen));
        if (why !== null) return finding(op, why);
      }
      const why = this.#whyNoMoment(op);
      if (why !== null) return finding(op, why);
    }
    return null;
  }

  /** Returns an error if no write can have produced this entry before it was observed, and null otherwise. */
  #whyNever(op: Operation, key: string, seen: Seen): string | null {
    const line = this.#lines.of(key);
    const { revision, value } = seen;
    const point = revision === undefined ? undefined : line.at(revision);
    if (point !== undefined) {
      if (point.task.op.call > op.return) return writtenLater(point);
      const fits = point.leaves === 'an entry' && (value === undefined || point.fits(value));
      return fits ? null : `revision ${point.revision} belongs to ${describe(point.task.op)}`;
    }
    const owner = this.#owners.get(revision ?? 0);
    if (owner !== undefined) return `revision ${revision} belongs to ${describe(owner)}`;
    const able = line.able(seen).filter((each) => revision === undefined || each.revision === 0);
    if (able.some((each) => each.task.op.call <= op.return)) return null;
    const later = able[0];
    if (later !== undefined) return writtenLater(later);
    return `no write produced ${seenText(seen)} at ${key}${this.#refusedAuthor(key, seen)}`;
  }

  #refusedAuthor(key: string, seen: Seen): string {
    const refused = this.#history.filter((op) => op.outcome === 'not-applied' && !isRead(op.input));
    const [able] = new Timelines(tasksOf(refused.map((op) => ({ ...op, outcome: 'unknown' }))), this.#keys)
      .of(key)
      .able(seen);
    return able === undefined ? '' : `, except one that was rejected: ${describe(able.task.op)}`;
  }

  /** Returns an error if another operation observed a different value at the same revision, and null otherwise. */
  #whyOther(op: Operation, key: string, seen: Seen): string | null {
    if (seen.revision === undefined || seen.value === undefined) return null;
    const text = `${seen.revision} ${key}`;
    const first = this.#valueAt.get(text);
    if (first === undefined) this.#valueAt.set(text, { value: seen.value, op });
    if (first === undefined || first.value === seen.value) return null;
    return `${key} had a different value at revision ${seen.revision} in: ${describe(first.op)}`;
  }

  /** Returns an error if no single log prefix explains all of the operation's observations, and null otherwise. */
  #whyNoMoment(op: Operation): string | null {
    let { from, to, why } = this.#window(op);
    let end: { readonly key: string; readonly by: Stroke } | undefined;
    const choices: { readonly key: string; readonly seen: Seen | null; readonly spans: readonly Span[] }[] = [];
    for (const { key, seen } of this.#shown(op)) {
      const spans = spansOf(this.#lines.of(key), seen, op);
      if (spans === null) continue;
      const [only, ...others] = spans;
      if (only === undefined) return `${key} never had ${seenText(seen)}`;
      if (others.length > 0) {
        choices.push({ key, seen, spans });
        continue;
      }
      if (only.from > from) {
        from = only.from;
        why = () => `it observed ${key} at revision ${only.from} or later`;
      }
      if (only.to >= to) continue;
      to = only.to;
      end = only.end === undefined ? undefined : { key, by: only.end };
    }
    if (from > to) {
      if (end === undefined) return `${why()}, and it cannot reflect a revision after ${to}`;
      return `${why()}, and ${overText(end.key, end.by)}`;
    }
    const bad = choices.find(({ spans }) => !spans.some((span) => span.from <= to && span.to >= from));
    if (bad === undefined) return null;
    const by = bad.spans.findLast((span) => span.to < from)?.end;
    if (by === undefined) return `${why()}, and ${bad.key} did not have ${seenText(bad.seen)} from then on`;
    return `${why()}, and ${overText(bad.key, by)}`;
  }

  /** Returns the log prefixes that the operation may have observed, regardless of the values in its result. */
  #window(op: Operation): { from: number; to: number; why: () => string } {
    const { input } = op;
    const output = outputOf(op);
    if (output?.revision !== undefined) {
      const before = output.revision - 1;
      return { from: before, to: before, why: () => 'it must observe the state directly before its own revision' };
    }
    const floors =
      isStale(input) && !this.#sessions ? NO_FLOOR : (isStale(input) ? this.#knownToClient : this.#known).get(op);
    const { revision, by } = floors ?? NO_FLOOR;
    const least = input.op === 'get' || input.op === 'scan' ? (input.minRevision ?? 0) : 0;
    const to = Number.POSITIVE_INFINITY;
    if (least > revision) return { from: least, to, why: () => `it must reflect revision ${least} or later` };
    const told = (): string => (by === null ? '' : ` (${describe(by)})`);
    return { from: revision, to, why: () => `revision ${revision} was returned before its call${told()}` };
  }

  /** Yields an operation's observations. For a scan, also yields the keys that it skipped, as absent. */
  *#shown(op: Operation): Generator<{ readonly key: string; readonly seen: Seen | null }> {
    yield* observationsOf(op);
    const { input } = op;
    if (input.op !== 'scan') return;
    const output = outputOf(op);
    const entries = output?.entries ?? [];
    const found = new Set(entries.map((seen) => seen?.key));
    const endsEarly = output?.more === true || entries.length >= (input.limit ?? Number.POSITIVE_INFINITY);
    let passed = keysWithin(input, this.#keys);
    const last = entries.at(-1)?.key;
    if (endsEarly) {
      const at = last === undefined ? 0 : passed.indexOf(last);
      passed = input.reverse === true ? passed.slice(at) : passed.slice(0, at + 1);
    }
    for (const key of passed) if (!found.has(key)) yield { key, seen: null };
  }
}

function finding(operation: Operation, why: string): Finding {
  return { finding: `${describe(operation)}, but ${why}`, operation };
}

function overText(key: string, { revision, task }: Stroke): string {
  return `${key} was written at revision ${revision}: ${describe(task.op)}`;
}

function writtenLater({ task }: Stroke): string {
  return `that entry was written later, by ${describe(task.op)}`;
}

function greatestIn(op: Operation): number {
  let greatest = outputOf(op)?.revision ?? 0;
  for (const { seen } of observationsOf(op)) greatest = Math.max(greatest, seen?.revision ?? 0);
  return greatest;
}

/**
 * Returns the intervals in which a key can match the observation, or null if a write of unknown revision may explain
 * it.
 */
function spansOf(line: Timeline, seen: Seen | null, by: Operation): Span[] | null {
  const spanFrom = (from: number): Span => {
    const end = line.nextSure(from);
    return { from, to: end === undefined ? Number.POSITIVE_INFINITY : end.revision - 1, end };
  };
  if (seen?.revision !== undefined) return [spanFrom(seen.revision)];
  const able = line.able(seen).filter(({ task }) => task.op.call <= by.return && task.op !== by);
  if (able.some((each) => each.revision === 0)) return null;
  const spans = able.map((each) => spanFrom(each.revision)).sort((a, b) => a.from - b.from);
  return seen === null ? [spanFrom(0), ...spans] : spans;
}

import { invariant } from '../../base/invariant.js';
import { toLatin1Range } from '../../base/key-range.js';
import { KeyedMap } from '../../base/keyed-hash.js';
import { CHANGE, ChangeReader, type ChangeRequest } from '../../proto/change-frames.js';
import type { PendingRequest } from '../pending-request.js';
import { PrefixFilter } from './prefix-filter.js';
import { type IndexedRange, RangeIndex } from './range-index.js';

/** A watch request that waits for a change in its key range. */
export interface WaitingWatch extends IndexedRange {
  readonly request: ChangeRequest;
  readonly pending: PendingRequest;
  cohort: Cohort;
}

/**
 * The watchers that are at the same position in the change log. They advance together, at the cost of a single update.
 */
interface Cohort {
  position: number;
  readonly members: Set<WaitingWatch>;
}

/**
 * The waiting watchers of one Raft group, indexed by key range and by position.
 *
 * SAFETY: a watcher's position advances while it waits.
 * Claim:   a watcher never skips a change that matches it.
 * Why:     a cohort starts to advance only where the page or a change begins exactly at its position. From there
 *          every change is looked up, and a matching watcher leaves the cohort before that change.
 * Assumes: the page contains the changes of every key, and of every kind that a watcher can receive.
 * Tested:  test/unit/kv/watchers.test.ts
 */
export class WatcherSet {
  /** Keyed by position. */
  readonly #cohorts = new KeyedMap<number, Cohort>();
  readonly #index = new RangeIndex<WaitingWatch>();
  /** A fast check that rules out most unwatched keys before `#index` is searched. */
  readonly #prefixFilter = new PrefixFilter();
  #lastId = 0;

  get isEmpty(): boolean {
    return this.#cohorts.size === 0;
  }

  get all(): WaitingWatch[] {
    return [...this.#cohorts].flatMap(([, { members }]) => [...members]);
  }

  /** The positions at which watchers are waiting. */
  get positions(): Iterable<number> {
    return this.#cohorts.keys();
  }

  atPosition(position: number): WaitingWatch[] {
    return [...(this.#cohorts.get(position)?.members ?? [])];
  }

  add(request: ChangeRequest, pending: PendingRequest): WaitingWatch {
    const { position } = request;
    const cohort = this.#cohorts.get(position) ?? { position, members: new Set() };
    const watcher = { ...toLatin1Range(request), id: ++this.#lastId, request, pending, cohort };
    this.#cohorts.set(position, cohort);
    cohort.members.add(watcher);
    this.#index.add(watcher);
    this.#prefixFilter.add(watcher);
    return watcher;
  }

  delete(watcher: WaitingWatch): void {
    const { cohort } = watcher;
    if (!cohort.members.delete(watcher)) return;
    this.#index.delete(watcher);
    this.#prefixFilter.delete(watcher);
    if (cohort.members.size === 0 && this.#cohorts.get(cohort.position) === cohort)
      this.#cohorts.delete(cohort.position);
  }

  /**
   * Advances all watchers that are positioned within `body`, an encoded page of the change log, up to their first
   * matching change or the end of the page. Returns the page's reader, from which the caller can get the end of the
   * change log.
   *
   * @param start - The position from which the page was read. Its first change may come later, because the edits of
   *   Redis collections' pages are left out.
   * @param onChange - Called for each watcher that matches the change at `position`, after the watcher has been
   *   removed. Must not add watchers.
   */
  advanceThrough(
    body: Buffer,
    start: number,
    onChange: (watcher: WaitingWatch, position: number) => void,
  ): ChangeReader {
    const page = new ChangeReader(body);
    // The advancing cohort. It absorbs each cohort that it passes, and receives its position at the end.
    let cohort = this.#mergeCohortAt({ position: 0, members: new Set() }, start);
    const matches: WaitingWatch[] = [];
    while (page.next()) {
      const { kind, position } = page;
      cohort = this.#mergeCohortAt(cohort, position);
      if (cohort.members.size === 0) continue;
      // A split of the shard wakes every watcher. For other changes, the key is `body[keyStart, valueStart)`, and
      // `findContaining` appends the watchers of that key to `matches`.
      if (kind === CHANGE.split) for (const watcher of cohort.members) matches.push(watcher);
      else if (this.#prefixFilter.mayContain(body, page.keyStart, page.valueStart))
        this.#index.findContaining(body.toString('latin1', page.keyStart, page.valueStart), matches);
      for (let watcher = matches.pop(); watcher !== undefined; watcher = matches.pop()) {
        if (watcher.cohort !== cohort || !matchesKind(watcher, kind)) continue;
        this.delete(watcher);
        onChange(watcher, position);
      }
    }
    cohort = this.#mergeCohortAt(cohort, page.nextPosition);
    cohort.position = page.nextPosition;
    if (cohort.members.size > 0) this.#cohorts.set(cohort.position, cohort);
    return page;
  }

  /**
   * Merges the cohort that is waiting at `position`, if there is one, with the advancing cohort. Returns the merged
   * cohort.
   */
  #mergeCohortAt(advancing: Cohort, position: number): Cohort {
    // This runs for each change. Usually all watchers have already joined the advancing cohort.
    const waiting = this.#cohorts.size === 0 ? undefined : this.#cohorts.get(position);
    if (waiting === undefined) return advancing;
    invariant(waiting.position === position, 'a cohort advances from its own position', waiting.position, position);
    this.#cohorts.delete(position);
    const [smaller, larger] =
      waiting.members.size < advancing.members.size ? [waiting, advancing] : [advancing, waiting];
    for (const watcher of smaller.members) {
      watcher.cohort = larger;
      larger.members.add(watcher);
    }
    return larger;
  }
}

/** A split of the shard concerns every watcher. Other changes must be in the request's bit mask of kinds. */
function matchesKind({ request }: WaitingWatch, kind: number): boolean {
  return kind === CHANGE.split || (request.kinds & (1 << kind)) !== 0;
}

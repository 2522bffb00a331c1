// Long-polls the change logs of all shards that overlap a watched range.
//
// SAFETY: every change is delivered once, and the changes of one key are delivered in order.
// Claim:   this holds whichever replicas respond, and whichever messages are lost.
// Why:     each shard cursor has one request in flight, which carries its position, and only the response advances it.
//          A change log is identical on all replicas. A key belongs to one shard cursor, and moves to another only at
//          the split's position in the log, after all earlier changes were delivered.
// Assumes: a replica rejects a position if any later change has been discarded (native/core/src/store/change_log.rs).
// Tested:  test/scenarios/watch.test.ts
import { EraftError } from '../../base/errors.js';
import { KiB } from '../../base/limits.js';
import { CHANGE } from '../../proto/change-frames.js';
import { COMMAND } from '../../proto/command-batch.js';
import { command } from '../options.js';
import { EMPTY_RANGE, partIn, type Range, rangeBeyondShard } from '../range.js';
import { firstKeyOf, splitTrail, type Trail } from './cursor.js';
import { askHistory, type HistoryPage, type HistoryParts, mayPass, pause, type RawChange, tell } from './history.js';

/** How long a request waits for a change. Jitter up to doubles it. */
const WAIT_MS = 10_000;
/**
 * The timeout for a watch that has just started. A node expires long polls only once per second, so it must be longer
 * than that.
 */
const YOUNG_WAIT_MS = 2_000;
const PAUSE_MS = 10;
/** The page size budget, which is divided among the shards of a watch; and the minimum for one shard. */
const PAGES_BYTES = 512 * KiB;
const PAGE_BYTES_MIN = 8 * KiB;
const NONE = new Uint8Array(0);

export interface Step {
  readonly changes: readonly RawChange[];
  /** The positions after these changes. */
  readonly trails: readonly Trail[];
}

/**
 * Returns cursors at the current end of the change logs. In the shards that the client knows of, writes that are called
 * later are ordered after these positions.
 */
export async function beginTrails(
  parts: HistoryParts,
  range: Range,
  deadline: number,
  signal?: AbortSignal,
): Promise<Trail[]> {
  const begun: Promise<Trail[]>[] = [];
  let rest = range;
  do {
    const shard = parts.shards.edgeOf(rest, false);
    begun.push(beginPart(parts, partIn(rest, shard), deadline, signal));
    rest = rangeBeyondShard(rest, shard, false);
  } while (rest !== EMPTY_RANGE);
  return (await Promise.all(begun)).flat();
}

/**
 * Starts a watch on a range that the shard map places in one shard. A write command enables the shard's change log and
 * returns its end. If the shard has split, the rest of the range is started recursively.
 */
async function beginPart(parts: HistoryParts, range: Range, deadline: number, signal?: AbortSignal): Promise<Trail[]> {
  for (;;) {
    const told = await tell(parts, command(COMMAND.keep, firstKeyOf(range)), deadline, signal).catch((error) => {
      if (!mayPass(error)) throw error;
      if (parts.clock.now() + 2 * PAUSE_MS < deadline) return undefined;
      const why = error.outcome === 'unknown' ? 'the request timed out' : error.message;
      throw new EraftError('ERAFT_UNAVAILABLE', `cannot start the watch, which requires a write: ${why}`, {
        cause: error,
      });
    });
    if (told?.place !== undefined) {
      const shard = { first: range.first, end: told.place.end };
      const rest = rangeBeyondShard(range, shard, false);
      const others = rest === EMPTY_RANGE ? [] : await beginTrails(parts, rest, deadline, signal);
      return [{ ...told.place, ...partIn(range, shard), unsent: NONE }, ...others];
    }
    await pause(parts, PAUSE_MS);
  }
}

/**
 * Checks that the change logs still reach back to the cursors. Transient errors are ignored.
 *
 * @throws ERAFT_HISTORY_LOST if a replica reports before the deadline that changes were discarded.
 */
export async function demandHistory(
  parts: HistoryParts,
  trails: readonly Trail[],
  deadline: number,
  signal: AbortSignal,
): Promise<void> {
  const least = { unsent: NONE, kinds: 0, pageBytes: 0, keysOnly: true, waits: false };
  const asked = trails.map((trail) =>
    askHistory(parts, { ...trail, ...least }, deadline, signal).catch((error) => {
      if (!mayPass(error)) throw error;
    }),
  );
  await Promise.all(asked);
}

/**
 * Yields changes indefinitely. A shard is polled again only after its previous page was consumed, so a slow consumer
 * buffers at most one page per shard.
 *
 * @param kinds - A bit mask of the change kinds to return; see `ChangeRequest`.
 * @throws ERAFT_HISTORY_LOST, ERAFT_ABORTED, or the error with which the store was closed.
 */
export async function* follow(
  parts: HistoryParts,
  from: readonly Trail[],
  kinds: number,
  signal: AbortSignal,
): AsyncGenerator<Step, never, undefined> {
  const asking = new Asking(parts, kinds, signal);
  let trails = from;
  for (const trail of trails) asking.ask(trail, true, trails.length);
  for (;;) {
    const pages = await asking.take();
    const next = new Map([...pages].map(([trail, page]) => [trail, behind(trail, page)]));
    trails = trails.flatMap((trail) => next.get(trail) ?? trail);
    const changes = [...pages.values()].flatMap((page) => page.changes.filter(({ kind }) => kind !== CHANGE.split));
    if ([...pages].some(([trail, page]) => isNews(trail, page))) yield { changes, trails };
    for (const [before, page] of pages) {
      const hasMore = page.changes.length > 0 && page.onward < page.last;
      for (const trail of next.get(before) ?? []) asking.ask(trail, !hasMore, trails.length);
    }
  }
}

function isNews({ position, unsent }: Trail, page: HistoryPage): boolean {
  return page.changes.length > 0 || page.onward !== position || page.unsent.length !== unsent.length;
}

function behind(trail: Trail, { onward, unsent, changes }: HistoryPage): Trail[] {
  const moved = { ...trail, position: onward, unsent };
  const last = changes.at(-1);
  return last?.kind === CHANGE.split ? splitTrail(moved, new Uint8Array(last.key), last.revision) : [moved];
}

/** Tracks the poll requests of one watch, and buffers their responses until they are consumed. */
class Asking {
  readonly #parts: HistoryParts;
  readonly #kinds: number;
  readonly #signal: AbortSignal;
  readonly #begunAt: number;
  #pages = new Map<Trail, HistoryPage>();
  #failure: unknown;
  #onAnswer: (() => void) | undefined;

  constructor(parts: HistoryParts, kinds: number, signal: AbortSignal) {
    this.#parts = parts;
    this.#kinds = kinds;
    this.#signal = signal;
    this.#begunAt = parts.clock.now();
  }

  ask(trail: Trail, waits: boolean, trails: number): void {
    this.#page(trail, waits, Math.max(PAGE_BYTES_MIN, Math.floor(PAGES_BYTES / trails))).then(
      (page) => {
        this.#pages.set(trail, page);
        this.#onAnswer?.();
      },
      (error) => {
        this.#failure ??= error;
        this.#onAnswer?.();
      },
    );
  }

  /** Waits until at least one page has arrived, and returns all buffered pages. */
  async take(): Promise<ReadonlyMap<Trail, HistoryPage>> {
    if (this.#pages.size === 0 && this.#failure === undefined) {
      await new Promise<void>((resolve) => {
        this.#onAnswer = resolve;
      });
    }
    if (this.#failure !== undefined) throw this.#failure;
    const pages = this.#pages;
    this.#pages = new Map();
    return pages;
  }

  /**
   * Returns the deadline for a request. A request cannot be cancelled, so it stays on the node until its deadline even
   * if the watch has ended. Limiting a long poll to the watch's age keeps short-lived watches from accumulating there.
   */
  #deadline(waits: boolean): number {
    const { clock, random } = this.#parts;
    const now = clock.now();
    const longest = WAIT_MS * (1 + random());
    return now + (waits ? Math.min(longest, Math.max(YOUNG_WAIT_MS, now - this.#begunAt)) : longest);
  }

  /** Fetches the next page. Returns an empty page after a transient error, or if the replica is behind the cursor. */
  async #page(trail: Trail, waits: boolean, pageBytes: number): Promise<HistoryPage> {
    const parts = this.#parts;
    const request = { ...trail, kinds: this.#kinds, pageBytes, keysOnly: false, waits };
    try {
      const page = await askHistory(parts, request, this.#deadline(waits && trail.unsent.length === 0), this.#signal);
      if (page.last >= trail.position) return page;
    } catch (error) {
      if (!mayPass(error)) throw error;
    }
    await pause(parts, PAUSE_MS);
    return { changes: [], onward: trail.position, unsent: trail.unsent, last: 0 };
  }
}

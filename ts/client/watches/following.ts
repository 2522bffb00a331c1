// Follows the histories of all shards that have keys of a range.
//
// SAFETY: every change once, and those of a key in order.
// Claim:   whichever replicas answer, and whatever is lost on the way.
// Why:     a trail has one request under way, which names its position, and moves only by the answer. A history is the same on every
//          replica. A key is in one trail, and goes to another only behind the split, with all that came before it handed out.
// Rests:   a replica refuses a position behind which anything is missing (native/core/src/store/history.rs).
// Checked: test/scenarios/watch.test.ts
import { EraftError } from '../../base/errors.js';
import { KiB } from '../../base/limits.js';
import { CHANGE } from '../../proto/change-frames.js';
import { COMMAND } from '../../proto/command-batch.js';
import { command } from '../options.js';
import { EMPTY_RANGE, partIn, type Range, rangeBeyondShard } from '../range.js';
import { firstKeyOf, splitTrail, type Trail } from './cursor.js';
import { askHistory, type HistoryPage, type HistoryParts, mayPass, pause, type RawChange, tell } from './history.js';

/** A request waits so long for a change, or up to twice as long. */
const WAIT_MS = 10_000;
/** The shortest wait, for a watch that has just begun. A replica ends waits only once a second, and this leaves it time for that. */
const YOUNG_WAIT_MS = 2_000;
const PAUSE_MS = 10;
/** Of the pages of all trails together, and of one at least. */
const PAGES_BYTES = 512 * KiB;
const PAGE_BYTES_MIN = 8 * KiB;
const NONE = new Uint8Array(0);

export interface Step {
  readonly changes: readonly RawChange[];
  /** Behind them. */
  readonly trails: readonly Trail[];
}

/** The places of now. Writes that are called later come behind them, in the shards that this client knows of. */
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

/** Of a range that is thought to be in one shard. */
async function beginPart(parts: HistoryParts, range: Range, deadline: number, signal?: AbortSignal): Promise<Trail[]> {
  for (;;) {
    const told = await tell(parts, command(COMMAND.keep, firstKeyOf(range)), deadline, signal).catch((error) => {
      if (!mayPass(error)) throw error;
      if (parts.clock.now() + 2 * PAUSE_MS < deadline) return undefined;
      const why = error.outcome === 'unknown' ? 'no answer in time' : error.message;
      throw new EraftError('ERAFT_UNAVAILABLE', `the watch has not begun, which takes a write: ${why}`, {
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

/** @throws EraftError ERAFT_HISTORY_LOST, if a replica says so in time */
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
 * Steps without end. Nothing is asked of a trail before its last page was taken, so a slow caller holds one page of each.
 *
 * @param kinds - see `ChangeRequest`
 * @throws EraftError ERAFT_HISTORY_LOST, ERAFT_ABORTED, and whatever ends the store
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

/** The requests of one watch that are under way, and the answers that were not taken. */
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

  /** At least one. */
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
   * A request cannot be taken back: after the end of its watch it keeps its place at the replica until it is answered. So it waits no
   * longer than the watch has lived, and watches that come and go do not pile up there.
   */
  #deadline(waits: boolean): number {
    const { clock, random } = this.#parts;
    const now = clock.now();
    const longest = WAIT_MS * (1 + random());
    return now + (waits ? Math.min(longest, Math.max(YOUNG_WAIT_MS, now - this.#begunAt)) : longest);
  }

  /** An empty one where the cluster cannot answer now, or the replica has not come so far. */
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

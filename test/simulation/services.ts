// An additional workload of watches, keys with a TTL, and locks. It checks three invariants:
//
// - WatchStory: a watcher receives a contiguous part of each key's changes in the log, and eventually the last one.
// - ExpiredUnseen: a read never returns a key that had expired by the log time of an earlier, completed write.
// - OneHolder: a lock is not granted while its previous holder still relies on it, and fencing tokens increase.
import { EraftError } from '../../ts/base/errors.js';
import type { Lock } from '../../ts/client/key-value.js';
import { COMMAND } from '../../ts/proto/command-batch.js';
import { Prng } from '../../ts/simulation/chance.js';
import type { Trace } from '../../ts/simulation/trace.js';
import type { ProcessClock } from '../../ts/simulation/virtual-clock.js';
import type { Applied } from './fates.js';
import type { RunOptions } from './options.js';
import type { Pace } from './pace.js';
import { Finding } from './watch.js';
import type { Store } from './workload.js';

/**
 * These keys lie between the main workload's keys, so that splits separate them, but outside the ranges that it
 * deletes.
 */
const KEYS = ['a', 'l~a', 'n~a', 'r~a'];
/** Appending this to a key gives a neighboring key in the same shard. */
const BESIDE = '!';
const LOCK = 'n~lock';
const TTL_MS_MAX = 600;
/** The combined clock drift of two processes that a lock tolerates. */
const DRIFT_MAX = 0.05;

export interface ServicesOptions {
  readonly options: RunOptions;
  /** Returns the applied commands of all groups, with each parent before its children. */
  readonly log: () => readonly Applied[];
  readonly trace: Trace;
  readonly onDefect: (error: unknown) => void;
}

/** Maps each key to its changes, concatenated as `(revision: value)`. */
type Stories = Map<string, string>;

export class Services {
  /**
   * The number of injected clock jumps. A jump on the leader can expire a lock early, and then only the token protects.
   */
  jumps = 0;
  readonly #o: ServicesOptions;
  readonly #chance: Prng;
  readonly #over = new AbortController();
  #isWriting = true;
  readonly #stories: Stories[] = [];
  /** The changes that each client's current watch has received. */
  readonly #current = new Map<Store, Stories>();
  /**
   * For each read, the revision that it found, and the revision of a write to the neighboring key that completed before
   * it.
   */
  readonly #reads: { readonly key: string; readonly found: number; readonly after: number }[] = [];
  /** The latest lock holder, and the value of `clockJumps` when it requested the lock. */
  #holder: { readonly held: Lock; readonly jumps: number } | undefined;

  constructor(options: ServicesOptions) {
    this.#o = options;
    this.#chance = new Prng(options.options.seed, 'services at work');
  }

  start(store: Store, clock: ProcessClock): void {
    if (!this.#o.options.services || !this.#isWriting) return;
    const think = (ms: number): Promise<void> =>
      new Promise((resolve) => clock.after(this.#chance.exponential(ms), resolve));
    const repeat = async (ms: number, goesOn: () => boolean, work: () => Promise<void>): Promise<void> => {
      for (await think(ms); goesOn(); await think(ms)) await work().catch(excuse);
    };
    Promise.all([
      repeat(
        300,
        () => this.#isWriting,
        () => this.#writeOrRead(store),
      ),
      repeat(
        500,
        () => this.#isWriting,
        () => this.#lock(store, () => think(200)),
      ),
      repeat(
        100,
        () => !this.#over.signal.aborted,
        () => this.#watch(store, () => think(100)),
      ),
    ]).catch(this.#o.onDefect);
  }

  /**
   * Stops writing, and waits until all TTLs have expired and all watchers have caught up. Rejects with a Violation if a
   * check fails.
   *
   * @param noShardLost - If false, checks the log once and does not wait.
   */
  async finish(pace: Pace, isWhole: boolean): Promise<void> {
    if (!this.#o.options.services || !this.#isWriting) return;
    this.#isWriting = false;
    for (let round = 0; !this.#judge() && isWhole; round++) {
      if (round === 60) throw new Finding('Liveness', 'a key did not expire, or a watcher did not receive a change');
      await pace.pass(1_000);
    }
    this.stop();
    pace.settle();
  }

  stop(): void {
    this.#isWriting = false;
    this.#over.abort();
  }

  async #writeOrRead(store: Store): Promise<void> {
    const c = this.#chance;
    const key = c.pick(KEYS);
    const ttlMs = 1 + c.below(TTL_MS_MAX);
    if (this.#o.options.placeEveryMs > 0 && c.chance(0.25))
      await store.transact(
        c
          .shuffled(KEYS)
          .slice(0, 2)
          .map((put) => ({ put, value: `${c.below(1e6)}` })),
      );
    else if (c.chance(0.2)) await store.touch(key, c.chance(0.8) ? ttlMs : null);
    else if (c.chance(0.6)) await store.put(key, `${c.below(1e6)}`, c.chance(0.8) ? { ttlMs: c.pick([1, ttlMs]) } : {});
    const { revision: after } = await store.put(key + BESIDE, '');
    const entry = await store.getEntry(key);
    if (entry !== undefined) this.#reads.push({ key, found: entry.revision, after });
  }

  async #lock(store: Store, work: () => Promise<void>): Promise<void> {
    const ttlMs = this.#chance.pick([300, 1_000, 3_000]);
    const { jumps } = this;
    const held = await store.lock(LOCK, { ttlMs, timeoutMs: 5_000, signal: this.#over.signal });
    const before = this.#holder?.held;
    const clocksAgree = this.#o.options.drift <= DRIFT_MAX && this.#holder?.jumps === this.jumps;
    this.#holder = { held, jumps };
    this.#o.trace.recordEvent(`the lock is acquired with token ${held.token}`);
    if (before !== undefined && before.token >= held.token)
      throw new Finding('OneHolder', `token ${held.token} was granted after token ${before.token}`);
    if (before?.lost.aborted === false && clocksAgree)
      throw new Finding('OneHolder', `token ${held.token} was granted while the holder of token ${before.token} still relied on the lock`);
    await work();
    await held.release();
  }

  /** Watches all keys. At random, it reads slowly, resumes from its cursor, or ends. */
  async #watch(store: Store, linger: () => Promise<void>): Promise<void> {
    const stories: Stories = new Map();
    this.#stories.push(stories);
    this.#current.set(store, stories);
    let cursor: string | undefined;
    do {
      for await (const batch of store.watch({ initial: true, cursor, signal: this.#over.signal }).batches()) {
        for (const change of batch.changes) {
          if (change.type === 'reset') throw new Finding('WatchStory', 'a watcher received a reset instead of its changes');
          if ('key' in change) tell(stories, change.key, change.revision, 'value' in change ? change.value : 'gone');
        }
        ({ cursor } = batch);
        if (this.#chance.chance(0.05)) break;
        if (this.#chance.chance(0.5)) await linger();
      }
    } while (this.#chance.chance(0.8));
  }

  /**
   * Checks reads and watches against the log, and throws a Violation on a mismatch. Returns true once no key has a
   * pending TTL and all watchers are up to date.
   */
  #judge(): boolean {
    const { stories, times, ends, living } = evaluate(this.#o.log());
    for (const { key, found, after } of this.#reads) {
      const [time = 0, end = 0] = [times.get(`${key}${BESIDE} ${after}`), ends.get(`${key} ${found}`)];
      if (end <= time)
        throw new Finding(
          'ExpiredUnseen',
          `${key} (revision ${found}) expired at ${end}, but was read after log time ${time}`,
        );
    }
    for (const [key, heard] of this.#stories.flatMap((each) => [...each])) {
      const logged = stories.get(key) ?? '';
      if (!logged.includes(heard))
        throw new Finding('WatchStory', `for ${key}, a watcher received\n${heard}\nbut the log has\n${logged}`);
    }
    const knows = (heard: Stories, key: string): boolean =>
      heard.has(key) ? (stories.get(key) ?? '').endsWith(heard.get(key) ?? '') : !living.has(key);
    const isHeard = [...this.#current.values()].every((heard) => KEYS.every((key) => knows(heard, key)));
    return isHeard && [...living.values()].every(({ end }) => end === Number.POSITIVE_INFINITY);
  }
}

function excuse(error: unknown): void {
  if (!EraftError.is(error) || error.code === 'ERAFT_BAD_REQUEST') throw error;
}

function tell(stories: Stories, key: string, revision: number, what: string): void {
  if (KEYS.includes(key)) stories.set(key, `${stories.get(key) ?? ''}(${revision}: ${what})`);
}

/**
 * Computes the expected changes and the live keys from the log. `putTimes` and `expiryTimes` are keyed by key and
 * revision, and hold the log time of each put and the latest expiry time that it ever had.
 */
function evaluate(log: readonly Applied[]) {
  const stories: Stories = new Map();
  const [times, ends] = [new Map<string, number>(), new Map<string, number>()];
  const living = new Map<string, { readonly revision: number; readonly end: number }>();
  // A cross-shard transaction may write a key in any group's log, but the key's revisions still increase.
  for (const { kind, key: bytes, value, number, revision, time } of log.toSorted((a, b) => a.revision - b.revision)) {
    const key = Buffer.from(bytes).toString();
    const before = living.get(key);
    const live = (since: number): void => {
      const end = number === 0 ? Number.POSITIVE_INFINITY : time + number;
      living.set(key, { revision: since, end });
      ends.set(`${key} ${since}`, Math.max(end, ends.get(`${key} ${since}`) ?? 0));
    };
    if (kind === COMMAND.put) {
      times.set(`${key} ${revision}`, time);
      live(revision);
      tell(stories, key, revision, Buffer.from(value).toString());
    } else if (kind === COMMAND.touch && before !== undefined && before.end > time) live(before.revision);
    else if (kind === COMMAND.expire && before !== undefined && before.end <= time) {
      living.delete(key);
      tell(stories, key, revision, 'gone');
    }
  }
  return { stories, times, ends, living };
}

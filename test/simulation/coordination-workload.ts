// A workload of watches, keys with a TTL, and locks, which runs alongside the main one. It checks these invariants:
//
// - WatchMatchesLog: for each key, a watcher receives a gapless run of the changes in the log, and eventually the last
//   change.
// - NoExpiredRead: a read never returns a key that had expired by the TTL time of an earlier, completed write.
// - TtlVisible: an entry has no `ttlMs` only if the log has made that revision of its key permanent.
// - LockExclusive: a lock is not granted while its previous holder still relies on it, and fencing tokens increase.
//
// ttl-time.ts compares TTL time with real time.
import type { ChangeBatch, Lock } from '../../ts/client/key-value.js';
import { COMMAND, COMMAND_FLAG } from '../../ts/proto/command-batch.js';
import { Prng } from '../../ts/simulation/prng.js';
import type { Trace } from '../../ts/simulation/trace.js';
import type { ProcessClock } from '../../ts/simulation/virtual-clock.js';
import { ignoreExpectedError } from './client-loops.js';
import type { ClientNetwork, ClientProcess } from './client-network.js';
import { watchOverHttp } from './http-watch.js';
import { Violation } from './invariant-checker.js';
import { clientAddressOf, type SimulatedNode } from './node.js';
import type { AppliedCommand } from './outcome-resolver.js';
import type { RunOptions } from './run-options.js';
import type { TimeStepper } from './time-stepper.js';
import { checkTtlTime, type TimedWrite } from './ttl-time.js';
import type { Store } from './workload.js';

/**
 * These keys sort between the keys of the main workload (workload.ts: `l0`, `n0`, `r0`, ...), so that they end up in
 * different shards. They lie outside the ranges that the main workload deletes.
 */
const KEYS = ['a', 'l~a', 'n~a', 'r~a'];
/** Appending this to a key gives a neighboring key in the same shard. */
const NEIGHBOR_SUFFIX = '!';
const LOCK_KEY = 'n~lock';
const TTL_MS_MAX = 600;
/** Enough keys to fill a batch of deletions. They are written together, once in a run. */
const BURST_KEYS = Array.from({ length: 150 }, (_, i) => `n~burst${i}`);
const WRITES_BEFORE_BURST = 20;
/** The largest clock drift, as a fraction, at which locks are still expected to be exclusive. */
const DRIFT_MAX = 0.05;

export interface CoordinationWorkloadDeps {
  readonly options: RunOptions;
  /**
   * Returns the applied commands of all Raft groups. A group that was split comes before the groups that were split
   * from it.
   */
  readonly appliedCommands: () => readonly AppliedCommand[];
  readonly trace: Trace;
  /** Returns the virtual time in ms. */
  readonly now: () => number;
  readonly nodes: () => readonly Pick<SimulatedNode, 'wallClock'>[];
  readonly onUnexpectedError: (error: unknown) => void;
}

/**
 * Maps each key to its changes, concatenated as `(revision: value)`. A revision is the number that the store assigns to
 * a write, and the value of a deletion is `gone`.
 */
type ChangesByKey = Map<string, string>;

/** Opens a watch of all keys. Without a cursor, it starts with the existing keys. */
type OpenWatch = (options: {
  readonly cursor: string | undefined;
  readonly signal: AbortSignal;
}) => AsyncIterable<ChangeBatch<string, string>>;

export class CoordinationWorkload {
  /**
   * The number of injected clock jumps. A jump on the leader can expire a lock early, so after one only the order of
   * the fencing tokens is checked.
   */
  clockJumps = 0;
  readonly #deps: CoordinationWorkloadDeps;
  readonly #prng: Prng;
  readonly #abort = new AbortController();
  #isWriting = true;
  readonly #allWatches: ChangesByKey[] = [];
  /** The changes that each client's current watch has received. */
  readonly #activeWatches = new Map<OpenWatch, ChangesByKey>();
  /**
   * The completed reads. Each read follows a write to the neighboring key, so the TTL time of that write is a lower
   * bound for the time of the read.
   */
  readonly #reads: {
    readonly key: string;
    readonly foundRevision: number;
    readonly neighborRevision: number;
    readonly hasTtl: boolean;
  }[] = [];
  /** The completed writes to the neighboring keys. */
  readonly #timedWrites: TimedWrite[] = [];
  /** Kept because a node may be removed from the cluster. */
  readonly #wallClocks = new Set<SimulatedNode['wallClock']>();
  /** The latest lock holder, and the value of `clockJumps` when it requested the lock. */
  #holder: { readonly lock: Lock; readonly clockJumps: number } | undefined;

  constructor(deps: CoordinationWorkloadDeps) {
    this.#deps = deps;
    this.#prng = new Prng(deps.options.seed, /* streamName */ 'services at work');
  }

  /** Starts three loops on one client: writing and reading, locking, and watching. */
  start(store: Store, clock: ProcessClock): void {
    const isWriting = (): boolean => this.#isWriting;
    this.#repeat(clock, /* meanPauseMs */ 300, isWriting, () => this.#writeAndRead(store));
    this.#repeat(clock, /* meanPauseMs */ 500, isWriting, () => this.#lock(store, () => this.#sleep(clock, 200)));
    this.#startWatcher(clock, (options) => store.watch({ initial: true, ...options }).batches());
  }

  /**
   * Starts a loop that watches over HTTP. Unlike the client library, it does not connect to the shards' leaders, so the
   * node has to fetch the changes of the shards that it does not hold.
   */
  startHttpWatcher(network: ClientNetwork, client: ClientProcess, nodes: () => readonly SimulatedNode[]): void {
    this.#startWatcher(client.clock, (options) => {
      // Of two random nodes, use the one with fewer replicas.
      const [first, second] = [this.#prng.pick(nodes()), this.#prng.pick(nodes())];
      const node = (second.multiRaft?.replicas.length ?? 0) < (first.multiRaft?.replicas.length ?? 0) ? second : first;
      return watchOverHttp(network, client, clientAddressOf(node.machineId), options);
    });
  }

  #startWatcher(clock: ProcessClock, open: OpenWatch): void {
    const isWatching = (): boolean => !this.#abort.signal.aborted;
    this.#repeat(clock, /* meanPauseMs */ 100, isWatching, () => this.#watch(open, () => this.#sleep(clock, 100)));
  }

  #repeat(clock: ProcessClock, meanPauseMs: number, shouldContinue: () => boolean, work: () => Promise<void>): void {
    if (!this.#deps.options.coordinationWorkload || !this.#isWriting) return;
    const loop = async (): Promise<void> => {
      for (await this.#sleep(clock, meanPauseMs); shouldContinue(); await this.#sleep(clock, meanPauseMs))
        await work().catch(ignoreExpectedError);
    };
    loop().catch(this.#deps.onUnexpectedError);
  }

  #sleep(clock: ProcessClock, meanMs: number): Promise<void> {
    return new Promise((resolve) => clock.after(this.#prng.exponential(meanMs), resolve));
  }

  /**
   * Stops writing, and waits until all TTLs have expired and all watchers have caught up. Rejects with a Violation if a
   * check fails.
   *
   * @param mayWait - False if a shard may never be available again. The log is then checked once, without
   *   waiting.
   */
  async finish(stepper: TimeStepper, mayWait: boolean): Promise<void> {
    if (!this.#deps.options.coordinationWorkload || !this.#isWriting) return;
    this.#isWriting = false;
    for (let waitedSeconds = 0; !this.#checkAgainstLog() && mayWait; waitedSeconds++) {
      if (waitedSeconds === 60)
        throw new Violation('Liveness', 'a key did not expire, or a watcher did not receive a change');
      await stepper.runFor(1_000);
    }
    this.stop();
  }

  stop(): void {
    this.#isWriting = false;
    this.#abort.abort();
  }

  /** May write a random key or change its TTL. Then writes the key's neighbor, and reads the key. */
  async #writeAndRead(store: Store): Promise<void> {
    const prng = this.#prng;
    const key = prng.pick(KEYS);
    const ttlMs = 1 + prng.below(TTL_MS_MAX);
    const keepTtl = ttlMs % 2 === 0;
    // `placementEveryMs` is the mean time between shard splits and moves, or 0 for a single shard.
    const isSharded = this.#deps.options.placementEveryMs > 0;
    if (isSharded && prng.chance(0.25))
      await store.transact(
        prng
          .shuffled(KEYS)
          .slice(0, 2)
          .map((put) => ({ put, value: `${prng.below(1e6)}` })),
      );
    else if (prng.chance(0.2))
      await store.touch(key, prng.chance(0.8) ? ttlMs : null); // null removes the TTL
    else if (prng.chance(0.6))
      await store.put(
        key,
        `${prng.below(1e6)}`,
        prng.chance(0.8) ? { ttlMs: prng.pick([1, ttlMs]), keepTtl } : { keepTtl },
      );
    const { now, nodes } = this.#deps;
    const call = { key: key + NEIGHBOR_SUFFIX, calledAt: now(), jumpsBeforeCall: this.clockJumps };
    for (const { wallClock } of nodes()) this.#wallClocks.add(wallClock);
    const { revision: neighborRevision } = await store.put(call.key, '');
    this.#timedWrites.push({
      ...call,
      revision: neighborRevision,
      returnedAt: now(),
      jumpsBeforeReturn: this.clockJumps,
    });
    if (this.#timedWrites.length === WRITES_BEFORE_BURST)
      await Promise.all(BURST_KEYS.map((burstKey) => store.put(burstKey, '', { ttlMs })));
    const entry = await store.getEntry(key);
    if (entry !== undefined)
      this.#reads.push({ key, foundRevision: entry.revision, neighborRevision, hasTtl: 'ttlMs' in entry });
  }

  async #lock(store: Store, holdLock: () => Promise<void>): Promise<void> {
    const ttlMs = this.#prng.pick([300, 1_000, 3_000]);
    const { clockJumps } = this;
    const lock = await store.lock(LOCK_KEY, { ttlMs, timeoutMs: 5_000, signal: this.#abort.signal });
    const previousLock = this.#holder?.lock;
    const clocksAgree = this.#deps.options.drift <= DRIFT_MAX && this.#holder?.clockJumps === this.clockJumps;
    this.#holder = { lock, clockJumps };
    this.#deps.trace.recordEvent(`the lock is acquired with token ${lock.token}`);
    if (previousLock !== undefined && previousLock.token >= lock.token)
      throw new Violation('LockExclusive', `token ${lock.token} was granted after token ${previousLock.token}`);
    // The `lost` signal aborts when the holder releases the lock or must assume that it has expired.
    if (previousLock?.lost.aborted === false && clocksAgree)
      throw new Violation(
        'LockExclusive',
        `token ${lock.token} was granted while the holder of token ${previousLock.token} still relied on the lock`,
      );
    await holdLock();
    await lock.release();
  }

  /**
   * Watches all keys. At random, it pauses between batches, closes the watch and reopens it from its cursor (its last
   * position), or ends.
   */
  async #watch(open: OpenWatch, pause: () => Promise<void>): Promise<void> {
    const changesByKey: ChangesByKey = new Map();
    this.#allWatches.push(changesByKey);
    this.#activeWatches.set(open, changesByKey);
    let cursor: string | undefined;
    do {
      // A `reset` means that the watch has skipped changes.
      for await (const batch of open({ cursor, signal: this.#abort.signal })) {
        for (const change of batch.changes) {
          if (change.type === 'reset')
            throw new Violation('WatchMatchesLog', 'a watcher received a reset instead of its changes');
          if ('key' in change)
            recordChange(changesByKey, change.key, change.revision, 'value' in change ? change.value : 'gone');
        }
        ({ cursor } = batch);
        if (this.#prng.chance(0.05)) break;
        if (this.#prng.chance(0.5)) await pause();
      }
    } while (this.#prng.chance(0.8));
  }

  /**
   * Checks reads and watches against the log, and throws a Violation on a mismatch. Returns true once no key has a
   * pending TTL and all watchers are up to date.
   */
  #checkAgainstLog(): boolean {
    const log = this.#deps.appliedCommands();
    checkTtlTime(this.#timedWrites, log, this.#deps.options.drift, [...this.#wallClocks]);
    const { changesByKey, putTimes, expiryTimes, liveKeys } = replayLog(log);
    for (const { key, foundRevision, neighborRevision, hasTtl } of this.#reads) {
      const [time = 0, expiresAt = 0] = [
        putTimes.get(`${key}${NEIGHBOR_SUFFIX} ${neighborRevision}`),
        expiryTimes.get(`${key} ${foundRevision}`),
      ];
      if (expiresAt <= time)
        throw new Violation(
          'NoExpiredRead',
          `${key} (revision ${foundRevision}) expired at ${expiresAt}, but was read after TTL time ${time}`,
        );
      if (!hasTtl && expiresAt !== Number.POSITIVE_INFINITY)
        throw new Violation('TtlVisible', `${key} (revision ${foundRevision}) expires at ${expiresAt}, but had no TTL`);
    }
    for (const [key, received] of this.#allWatches.flatMap((watch) => [...watch])) {
      const logged = changesByKey.get(key) ?? '';
      if (!logged.includes(received))
        throw new Violation(
          'WatchMatchesLog',
          `for ${key}, a watcher received\n${received}\nbut the log has\n${logged}`,
        );
    }
    const isUpToDate = (received: ChangesByKey, key: string): boolean =>
      received.has(key) ? (changesByKey.get(key) ?? '').endsWith(received.get(key) ?? '') : !liveKeys.has(key);
    const allUpToDate = [...this.#activeWatches.values()].every((received) =>
      KEYS.every((key) => isUpToDate(received, key)),
    );
    return allUpToDate && [...liveKeys.values()].every(({ expiresAt }) => expiresAt === Number.POSITIVE_INFINITY);
  }
}

function recordChange(changesByKey: ChangesByKey, key: string, revision: number, change: string): void {
  if (KEYS.includes(key)) changesByKey.set(key, `${changesByKey.get(key) ?? ''}(${revision}: ${change})`);
}

/**
 * Computes the expected changes and the live keys from the log. `putTimes` holds the TTL time of each put, and
 * `expiryTimes` the latest expiry time that the put's value ever had. Both maps are keyed by `${key} ${revision}`. A
 * `touch` command changes only the TTL, and an `expire` command deletes its key if the TTL has run out.
 */
function replayLog(log: readonly AppliedCommand[]) {
  const changesByKey: ChangesByKey = new Map();
  const [putTimes, expiryTimes] = [new Map<string, number>(), new Map<string, number>()];
  const liveKeys = new Map<string, { readonly revision: number; readonly expiresAt: number }>();
  // A cross-shard transaction may log a key's write in another group. Sorting by revision restores the order of each
  // key's writes.
  for (const command of log.toSorted((a, b) => a.revision - b.revision)) {
    const { kind, flags, key: bytes, value, operands, revision, time } = command;
    const ttlMs = kind === COMMAND.put || kind === COMMAND.touch ? operands.ttlMs : undefined;
    const key = Buffer.from(bytes).toString();
    const existing = liveKeys.get(key);
    const setExpiry = (putRevision: number): void => {
      const requested = time + (ttlMs ?? Number.POSITIVE_INFINITY);
      const old = existing?.expiresAt ?? 0;
      const expiresAt = (flags & COMMAND_FLAG.keepTtl) !== 0 && Number.isFinite(old) && old > time ? old : requested;
      liveKeys.set(key, { revision: putRevision, expiresAt });
      expiryTimes.set(`${key} ${putRevision}`, Math.max(expiresAt, expiryTimes.get(`${key} ${putRevision}`) ?? 0));
    };
    if (kind === COMMAND.put) {
      putTimes.set(`${key} ${revision}`, time);
      setExpiry(revision);
      recordChange(changesByKey, key, revision, Buffer.from(value).toString());
    } else if (kind === COMMAND.touch && existing !== undefined && existing.expiresAt > time)
      setExpiry(existing.revision);
    else if (kind === COMMAND.expire && existing !== undefined && existing.expiresAt <= time) {
      liveKeys.delete(key);
      recordChange(changesByKey, key, revision, 'gone');
    }
  }
  return { changesByKey, putTimes, expiryTimes, liveKeys };
}

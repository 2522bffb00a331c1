// Implements getMany across shards with a double collect: the keys are read repeatedly until two consecutive rounds
// return the same versions. If the keys change too often, they are read from a cross-shard snapshot instead.
import type { Bytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import { CONSISTENCY, READ_FLAG } from '../../proto/read-batch.js';
import type { PipelineParts } from '../pipeline-parts.js';
import type { Range } from '../range.js';
import type { Shards } from '../shards.js';
import type { SingleRequests } from '../single-request.js';
import { tooLarge } from '../sizes.js';
import { mayRead, type ReadCall } from './call.js';
import { OpenCut } from './cut.js';
import type { ReadKind } from './pipeline.js';
import { SeenVersions } from './seen-versions.js';
import { type Sight, type WideParts, WideRead } from './wide-read.js';

/** The first round needs only versions, and may be stale. */
const GLANCE: ReadKind = {
  consistency: CONSISTENCY.stale,
  minRevision: 0,
  flags: READ_FLAG.marks | READ_FLAG.noValues,
};
const READ: ReadKind = { consistency: CONSISTENCY.linearizable, minRevision: 0, flags: READ_FLAG.marks };
const COMPARISONS_MAX = 3;
/** If rounds take longer than this, fall back to a snapshot without further comparisons. */
const COMPARING_MS_MAX = 200;
/**
 * The timeout for opening a snapshot that all waiting calls share. It bounds how long one unavailable shard delays
 * calls that do not need it.
 */
const CUT_MS = 3_000;
/**
 * For this long after a failure, only calls for the same set of shards share a snapshot. It is also their timeout,
 * because giving up early on a busy cluster would waste snapshots.
 */
const APART_MS = 10_000;
const ALL = '';

interface Waiter {
  readonly read: WideRead;
  /** The sorted, comma-separated ids of the groups that the call reads. */
  readonly shards: string;
  readonly resolve: (sight: Sight | undefined) => void;
  readonly reject: (error: unknown) => void;
}

export class WideReads {
  readonly #parts: PipelineParts;
  readonly #wide: WideParts;
  readonly #shards: Shards;
  readonly #singles: SingleRequests;
  readonly #seen = new SeenVersions();
  /**
   * The calls that wait for the next snapshot. A call cannot use a snapshot that was requested before it started, which
   * might miss earlier writes.
   */
  #waiters: Waiter[] = [];
  readonly #cutting = new Set<string>();
  #apartUntil = Number.NEGATIVE_INFINITY;
  /** The number of keys of the calls that wait for a snapshot. */
  waiting = 0;

  constructor(parts: PipelineParts, shards: Shards, singles: SingleRequests, submit: WideParts['submit']) {
    this.#parts = parts;
    this.#wide = { pending: parts.pending, bytesMax: () => parts.channel.limits.frameBytesMax, submit };
    this.#shards = shards;
    this.#singles = singles;
  }

  /** Runs a call that is already registered as pending, and settles it. */
  take(call: ReadCall, keys: readonly Bytes[]): void {
    this.#read(call, keys).catch((error) => this.#parts.pending.reject(call, error));
  }

  // SAFETY: two rounds with equal versions show the store at one point in time between them.
  // Claim:   at that time, every key had the version that both rounds returned.
  // Why:     the first round, however stale, shows that the version was committed by then. The second round is
  //          linearizable and starts later, so it shows that the version had not been replaced yet.
  // Assumes: a key never has the same revision twice, and a missing key has a marker that changes with every write
  //          (store/row_cache.rs). A linearizable read waits for transactions that have locked its keys.
  // Tested:  test/scenarios/shards/many.test.ts
  async #read(call: ReadCall, keys: readonly Bytes[]): Promise<void> {
    if (keys.length > LIMITS.readKeysMax) throw tooLarge(keys.length, LIMITS.readKeysMax, 'keys');
    const began = this.#parts.turn.now();
    const read = new WideRead(this.#wide, call, keys);
    let before = this.#seen.of(read.keys) ?? (await read.round(this.#shards, GLANCE))?.versions;
    for (let rounds = 1; !call.done; rounds++) {
      const now = await read.round(this.#shards, READ);
      if (now !== undefined && before !== undefined && agree(before, now.versions)) {
        this.#seen.keep(read.keys, now.versions);
        return read.answer(now);
      }
      before = now?.versions;
      const isInVain = rounds % COMPARISONS_MAX === 0 || this.#parts.turn.now() - began > COMPARING_MS_MAX;
      const ofCut = isInVain ? await this.#fromCut(read) : undefined;
      if (ofCut !== undefined) return read.answer(ofCut);
    }
  }

  /** Queues a read for the next snapshot. Resolves with undefined if the snapshot could not be opened or was lost. */
  #fromCut(read: WideRead): Promise<Sight | undefined> {
    this.waiting += read.keys.length;
    this.#parts.turn.touch();
    const shards = [...new Set(read.keys.map((key) => this.#shards.of(key).group))].sort().join();
    return new Promise((resolve, reject) => this.#waiters.push({ read, shards, resolve, reject }));
  }

  /**
   * Opens one snapshot at a time for all waiting calls or, after a failure, one per set of shards. Called at the end of
   * a turn.
   */
  flush(): void {
    if (this.#waiters.length === 0 || this.#cutting.has(ALL)) return;
    const isApart = this.#parts.turn.now() < this.#apartUntil;
    const companies = new Map<string, Waiter[]>();
    for (const waiter of this.#waiters.splice(0)) {
      const name = isApart ? waiter.shards : ALL;
      if (this.#cutting.has(name)) {
        this.#waiters.push(waiter);
        continue;
      }
      this.waiting -= waiter.read.keys.length;
      if (waiter.read.call.done) waiter.resolve(undefined);
      else if (!companies.get(name)?.push(waiter)) companies.set(name, [waiter]);
    }
    for (const [name, waiters] of companies) void this.#cut(name, waiters);
  }

  async #cut(name: string, waiters: readonly Waiter[]): Promise<void> {
    const { channel, turn } = this.#parts;
    let cut: OpenCut;
    this.#cutting.add(name);
    try {
      const options = {
        ranges: this.#rangesOf(waiters),
        brief: true,
        deadline: turn.now() + (name === ALL ? CUT_MS : APART_MS),
        signal: undefined,
      };
      cut = await OpenCut.open(channel, this.#singles, options);
    } catch (error) {
      this.#apartUntil = turn.now() + APART_MS;
      for (const { read, resolve, reject } of waiters) {
        if (EraftError.is(error) && mayRead(error)) {
          read.refusal = error;
          resolve(undefined);
        } else reject(error);
      }
      return;
    } finally {
      this.#cutting.delete(name);
      turn.touch();
    }
    const kind = { consistency: CONSISTENCY.cut, minRevision: cut.id, flags: 0 };
    const serve = ({ read, resolve, reject }: Waiter) =>
      read.call.done ? resolve(undefined) : read.round(cut, kind).then(resolve, reject);
    await Promise.all(waiters.map(serve));
    cut.close();
  }

  /**
   * Returns one single-key range per shard. A snapshot covers whole shards anyway, and the caller may lack permission
   * for the keys between its own.
   */
  #rangesOf(waiters: readonly Waiter[]): Range[] {
    const keys = new Map<number, Uint8Array>();
    for (const { read } of waiters) for (const key of read.keys) keys.set(this.#shards.of(key).group, key);
    return [...keys.values()].map((first) => ({ first, end: Buffer.concat([first], first.length + 1) }));
  }
}

function agree(a: readonly number[], b: readonly number[]): boolean {
  return a.every((version, i) => version !== 0 && version === b[i]);
}

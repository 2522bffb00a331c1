// Serves the runs of reads of all connections from a local replica's memory, if that needs no ReadIndex round. The runs
// of one turn, user and shard cross the native boundary together, and share a snapshot. Each is its own request, with its
// own budget, so a miss or an error affects no other.
import type { Clock } from '../../base/clock.js';
import { LIMITS, MiB } from '../../base/limits.js';
import { type FairShare, WORK_PER_MS } from '../../kv/auth/quota.js';
import { type BatchReader, type PlainRead, PlainReadExecutor, type ReadBarrier } from '../../kv/reads/plain-reads.js';
import type { Requester } from '../../kv/requester.js';
import { frameBody } from '../../proto/frame.js';
import {
  decodeRedisResult,
  encodeRedisReadFrame,
  ReadCommands,
  type RedisReads,
  type RedisReplies,
} from '../../proto/redis-reads.js';
import { fairShareThrottle, type TimeSlicer } from './time-slicer.js';

/** Has room for the largest value after the replies of a full request. */
const OUTPUT_BYTES = 1.5 * LIMITS.valueBytesMax;
/** The budget after which a batch checks its time slice and its user's fair share again. */
const STEP_BYTES = MiB / 2;
/** Leaves a user's misses 40 % of the thread. A step that takes longer than the maximum has met a pause of the process. */
const [MISS_WORK_PER_MS, CHARGED_MS_MAX] = [2.5 * WORK_PER_MS, 50];
/** Accepts whatever the replica has applied. */
const ANY_STATE: ReadBarrier = { index: 0, dueCutoff: undefined, logTime: 0 };

/** Receives undefined if the commands must be sent as a request. Must not throw. */
type OnReplies = (replies: RedisReplies | undefined) => void;

class BatchedRead implements PlainRead, Requester {
  readonly alive = true;
  readonly requester = this;
  readonly frame: Uint8Array;
  readonly summary: PlainRead['summary'];
  readonly onReplies: OnReplies | undefined;
  replies: RedisReplies | undefined;

  constructor(reads: RedisReads, onReplies?: OnReplies) {
    this.frame = encodeRedisReadFrame(reads);
    this.summary = { keyCount: reads.commands.keyLengths.length, hasRedisCommands: true };
    this.onReplies = onReplies;
  }

  reply(frame: Uint8Array): void {
    this.replies = decodeRedisResult(frameBody(frame));
  }
}

export class ReadBatcher {
  /** For a request that is encoded at once. */
  readonly scratch = new ReadCommands();
  readonly #reader: BatchReader | undefined;
  readonly #clock: Clock;
  readonly #timeSlicer: TimeSlicer;
  readonly #executor: PlainReadExecutor<BatchedRead>;
  /** The batches that accept further reads, by user and group. No map is empty. */
  readonly #open = new Map<FairShare | undefined, Map<number, BatchedRead[]>>();

  /** @param reader - Without it, every read is sent as a request. */
  constructor(reader: BatchReader | undefined, clock: Clock, timeSlicer: TimeSlicer) {
    this.#reader = reader;
    this.#clock = clock;
    this.#timeSlicer = timeSlicer;
    const readBatches: BatchReader['readBatches'] = (...args) => reader?.readBatches(...args) ?? 0;
    const onServed = (group: number, { frame, summary }: BatchedRead, isCurrent: boolean): void => {
      // Only `readStale` passes a barrier, and is not counted.
      if (isCurrent) reader?.countRead(group, frameBody(frame), summary.keyCount);
    };
    this.#executor = new PlainReadExecutor({ clock, readBatches, onServed }, OUTPUT_BYTES);
  }

  /** Reads the state that the local replica has applied, if it is in memory. The result is only good as an estimate. */
  readStale(group: number, reads: RedisReads): RedisReplies | undefined {
    const read = new BatchedRead(reads);
    this.#executor.serve(group, [read], ANY_STATE.logTime, ANY_STATE, STEP_BYTES);
    return read.replies;
  }

  /** Reads linearizably, after the user's other connections have had their turn. Returns false if that needs a round. */
  tryAdd(user: FairShare | undefined, group: number, reads: RedisReads, onReplies: OnReplies): boolean {
    const batch = this.#open.get(user)?.get(group) ?? this.#openBatch(user, group);
    batch?.push(new BatchedRead(reads, onReplies));
    return batch !== undefined;
  }

  #openBatch(user: FairShare | undefined, group: number): BatchedRead[] | undefined {
    if (this.#reader?.logTimeIfCurrent(group) === undefined) return undefined;
    const batch: BatchedRead[] = [];
    const byGroup = this.#open.get(user) ?? new Map<number, BatchedRead[]>();
    this.#open.set(user, byGroup.set(group, batch));
    const schedule = (): void => this.#timeSlicer.defer(step, user);
    const mustWait = fairShareThrottle(this.#clock, schedule);
    const step = (): void => {
      if (mustWait(user)) return;
      this.#serveSome(user, group, batch);
      if (batch.length > 0) schedule();
      else if (byGroup.delete(group) && byGroup.size === 0) this.#open.delete(user);
    };
    schedule();
    return batch;
  }

  /** The callbacks run after the executor has returned, because they may use it again. */
  #serveSome(user: FairShare | undefined, group: number, batch: BatchedRead[]): void {
    const startedAt = this.#clock.now();
    const logTime = this.#reader?.logTimeIfCurrent(group);
    const served =
      logTime === undefined
        ? undefined
        : this.#executor.serve(group, batch, logTime, /* barrier */ undefined, STEP_BYTES);
    // A miss has no reply that reports its work, so the time of the whole step is charged.
    if (served !== undefined && served.unserved.length > 0)
      user?.chargeWork(Math.min(this.#clock.now() - startedAt, CHARGED_MS_MAX) * MISS_WORK_PER_MS);
    for (const { onReplies, replies } of batch.splice(0, served?.triedCount ?? batch.length)) onReplies?.(replies);
  }
}

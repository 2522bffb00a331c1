// Serves the runs of reads of all connections from a local replica's memory, if that needs no ReadIndex round. The runs
// of one turn, user and shard cross the native boundary in a few calls, each with one read snapshot. Each run has its
// own cost budget and result, so a cache miss or an error in one run does not affect the others.
import type { Clock } from '../../base/clock.js';
import { KiB, LIMITS } from '../../base/limits.js';
import { type FairShare, WORK_PER_MS } from '../../kv/auth/quota.js';
import {
  BATCH_HEADER_BYTES,
  type BatchReader,
  CALL_READS_MAX,
  paddedReadBytes,
  type ReadBarrier,
} from '../../kv/reads/plain-reads.js';
import { putU32, u32At } from '../../proto/integers.js';
import {
  decodeLocalRedisResult,
  type RedisReads,
  type RedisReplies,
  redisReadBatchBytes,
  writeRedisReadBatch,
} from '../proto/reads.js';
import { fairShareThrottle } from './fair-share-throttle.js';
import { BufferView } from './request-reader.js';
import type { TimeSlicer } from './time-slicer.js';

/** The output of one native call. It has room for the largest value, in addition to the smaller replies before it. */
const OUTPUT_BYTES = 1.5 * LIMITS.valueBytesMax;
/**
 * The reply bytes that one native call should return. Each byte is copied several times on its way to the socket, which
 * is slower if the replies of a call do not fit into the CPU's L2 cache.
 */
const OUTPUT_BYTES_TARGET = 128 * KiB;
/** The most reads in a batch's first call, before the size of its replies is known. */
const FIRST_CALL_READS_MAX = 4;
/** The input of one native call, after which a batch checks its time slice and its user's fair share again. */
const INPUT_BYTES = 128 * KiB;
/**
 * The work that is charged for time spent on cache misses. A user may do `WORK_PER_MS`, so this factor limits the
 * misses of one user to 40 % of the thread's time.
 */
const MISS_WORK_PER_MS = 2.5 * WORK_PER_MS;
/** The most time that is charged for one native call. If a call takes longer, the process was probably paused. */
const CHARGED_MS_MAX = 50;
/** Accepts whatever the replica has applied. */
const ANY_STATE: ReadBarrier = { index: 0, dueCutoff: undefined, logTime: 0 };

/** Receives undefined if the local replica cannot answer, so that the caller must send a request. Must not throw. */
type OnReplies = (replies: RedisReplies | undefined) => void;

interface BatchedRead {
  readonly reads: RedisReads;
  readonly onReplies?: OnReplies;
}

/** The waiting reads of one user and group. */
interface Batch {
  readonly waiting: BatchedRead[];
  /** The most reads in the next call. They reach `OUTPUT_BYTES_TARGET` if their replies are like the previous ones. */
  callReadsMax: number;
}

export class ReadBatcher {
  readonly #reader: BatchReader | undefined;
  readonly #clock: Clock;
  readonly #timeSlicer: TimeSlicer;
  readonly #input = Buffer.alloc(INPUT_BYTES);
  readonly #output = Buffer.alloc(OUTPUT_BYTES);
  /** The batches that accept further reads, by user and group. No map is empty. */
  readonly #open = new Map<FairShare | undefined, Map<number, Batch>>();

  /** @param reader - Without it, every read is sent as a request. */
  constructor(reader: BatchReader | undefined, clock: Clock, timeSlicer: TimeSlicer) {
    this.#reader = reader;
    this.#clock = clock;
    this.#timeSlicer = timeSlicer;
  }

  /** Reads the state that the local replica has applied, if it is in memory. The result is only good as an estimate. */
  readStale(group: number, reads: RedisReads): RedisReplies | undefined {
    return this.#read(group, { waiting: [{ reads }], callReadsMax: 1 }, ANY_STATE.logTime, ANY_STATE)[0];
  }

  /**
   * Adds a linearizable read to a batch, which runs in a later time slice. Returns false if the local replica cannot
   * serve it without a ReadIndex round.
   */
  tryAdd(user: FairShare | undefined, group: number, reads: RedisReads, onReplies: OnReplies): boolean {
    const batch = this.#open.get(user)?.get(group) ?? this.#openBatch(user, group);
    batch?.waiting.push({ reads, onReplies });
    return batch !== undefined;
  }

  #openBatch(user: FairShare | undefined, group: number): Batch | undefined {
    if (this.#reader?.logTimeIfCurrent(group) === undefined) return undefined;
    const batch: Batch = { waiting: [], callReadsMax: FIRST_CALL_READS_MAX };
    const byGroup = this.#open.get(user) ?? new Map<number, Batch>();
    this.#open.set(user, byGroup.set(group, batch));
    const schedule = (): void => this.#timeSlicer.defer(step, user);
    const mustWait = fairShareThrottle(this.#clock, schedule);
    const step = (): void => {
      if (mustWait(user)) return;
      this.#serveSome(user, group, batch);
      if (batch.waiting.length > 0) schedule();
      else if (byGroup.delete(group) && byGroup.size === 0) this.#open.delete(user);
    };
    schedule();
    return batch;
  }

  /** The callbacks run after all results are decoded, because they may use the buffers again. */
  #serveSome(user: FairShare | undefined, group: number, batch: Batch): void {
    const startedAt = this.#clock.now();
    const logTime = this.#reader?.logTimeIfCurrent(group);
    const results = logTime === undefined ? undefined : this.#read(group, batch, logTime, /* barrier */ undefined);
    // A miss has no reply that reports its work, so the time of the whole step is charged.
    if (user !== undefined && results?.includes(undefined))
      user.chargeWork(Math.min(this.#clock.now() - startedAt, CHARGED_MS_MAX) * MISS_WORK_PER_MS);
    const served = batch.waiting.splice(0, (results ?? batch.waiting).length);
    for (let i = 0; i < served.length; i++) served[i]?.onReplies?.(results?.[i]);
  }

  /** Makes one native call. Returns the results of at least the first read, in order, with undefined for a miss. */
  #read(group: number, batch: Batch, logTime: number, barrier: ReadBarrier | undefined) {
    const { input, bodies } = this.#encode(batch, logTime);
    const written = input.length === 0 ? 0 : (this.#reader?.readBatches(group, input, this.#output, barrier) ?? 0);
    const results: (RedisReplies | undefined)[] = [];
    for (let i = 0, offset = 0; offset < written; i++) {
      const length = u32At(this.#output, offset);
      results.push(length === 0 ? undefined : decodeLocalRedisResult(this.#output, offset + BATCH_HEADER_BYTES));
      offset += paddedReadBytes(length);
      // The estimates of `readStale`, which alone passes a barrier, do not count as reads of the shard.
      if (results[i] !== undefined && barrier === undefined)
        this.#reader?.countRead(group, bodies[i] as Buffer, (batch.waiting[i] as BatchedRead).reads.commands.keyCount);
    }
    // The replica cannot be read now, or the first read is too large to encode.
    if (written === 0) return new Array<undefined>(Math.max(1, bodies.length)).fill(undefined);
    batch.callReadsMax = Math.min(Math.ceil((OUTPUT_BYTES_TARGET * results.length) / written), CALL_READS_MAX);
    return results;
  }

  /** Encodes as many of the first reads as fit into a call. */
  #encode({ waiting, callReadsMax }: Batch, logTime: number): { input: Buffer; bodies: Buffer[] } {
    const { buffer, byteOffset } = this.#input;
    const bodies: Buffer[] = [];
    let end = 0;
    for (const { reads } of waiting) {
      const length = redisReadBatchBytes(reads);
      if (end + paddedReadBytes(length) > INPUT_BYTES || bodies.length === callReadsMax) break;
      const body = new BufferView(buffer, byteOffset + end + BATCH_HEADER_BYTES, length);
      putU32(this.#input, end, length);
      writeRedisReadBatch(body, reads, logTime);
      bodies.push(body);
      end += paddedReadBytes(length);
    }
    return { input: new BufferView(buffer, byteOffset, end), bodies };
  }
}

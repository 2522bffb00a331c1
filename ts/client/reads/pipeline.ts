// Batches the point reads for one Raft group, sends the batches and distributes the results.
//
// Reads can be retried freely. The group serves each batch from one snapshot, and a call is never split across batches,
// so all keys of a call are read at the same point in time.
import type { Bytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import type { EntryReader } from '../../proto/entries.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { CONSISTENCY, decodeReadKeys, decodeReadResult, READ_FLAG, type ReadScratch } from '../../proto/read-batch.js';
import type { Spares } from '../../proto/scratch.js';
import { malformed } from '../../proto/table.js';
import { Backoff } from '../backoff.js';
import { type Awaiting, isAboutReplica } from '../channel.js';
import type { PipelineParts } from '../pipeline-parts.js';
import type { Shard } from '../shards.js';
import { keyEmpty, keyTooLarge, tooLarge } from '../sizes.js';
import { Lane, Silence, type Traffic } from '../traffic.js';
import { mayRead, type ReadCall, type ReadPlace } from './call.js';

/** The parameters that apply to a whole batch. Reads that differ in any of them cannot share a batch. */
export interface ReadKind {
  /** A `CONSISTENCY` value. */
  readonly consistency: number;
  readonly minRevision: number;
  /** A combination of `READ_FLAG` bits. */
  readonly flags: number;
}

/** A read that was taken out of its batch in order to be routed again. */
export interface LooseRead {
  readonly call: ReadCall;
  readonly keys: readonly Bytes[];
  readonly kind: ReadKind;
}

/**
 * The size of the unsent reads of all groups, and a pool of encoding buffers. The router checks its limits against this
 * before it accepts a read.
 */
export interface ReadBacklog {
  keys: number;
  bytes: number;
  readonly spares: Spares<ReadScratch>;
}

/** The pipeline's interface to the router. */
export interface ReadOwner {
  readonly backlog: ReadBacklog;
  readonly traffic: Traffic;
  /** Returns reads to the router because their shard has split. */
  notHere(shard: Shard, reads: readonly LooseRead[]): void;
}

/** A batch that has not been sent yet and still accepts reads. */
interface Gathering {
  /** The shard descriptor with which the reads were routed. */
  readonly shard: Shard;
  readonly kind: ReadKind;
  readonly scratch: ReadScratch;
  readonly calls: ReadCall[];
}

/** An encoded batch. It is resent until it gets a response or all of its calls are settled. */
class ReadBatch implements Awaiting, ReadPlace {
  readonly answerKind = FRAME.values;
  outstanding = false;
  readonly shard: Shard;
  readonly kind: ReadKind;
  readonly frame: Buffer;
  readonly calls: readonly ReadCall[];
  readonly #owner: ReadPipeline;

  constructor(owner: ReadPipeline, { shard, kind, calls }: Gathering, frame: Buffer) {
    this.shard = shard;
    this.#owner = owner;
    this.kind = kind;
    this.frame = frame;
    this.calls = calls;
  }

  get lastRefusal(): EraftError | undefined {
    return this.#owner.lastRefusal;
  }

  get wanted(): boolean {
    return this.calls.some((call) => !call.done);
  }

  onAnswer(body: Uint8Array): void {
    this.#owner.onAnswer(this, body);
  }

  onRefused(error: EraftError): void {
    this.#owner.onRefused(this, error);
  }

  onLost(): void {
    this.outstanding = false;
  }
}

const FRAME_BYTES_MAX = LIMITS.clientFrameBytesMax;

export class ReadPipeline implements ReadPlace {
  readonly group: number;
  readonly silence = new Silence();
  readonly #parts: PipelineParts;
  readonly #owner: ReadOwner;
  readonly #backoff: Backoff;
  /** Counts the unanswered batches, including those that wait for a retry. */
  readonly #lane: Lane;
  /** The unsent batches. New reads go to the last one with matching parameters. */
  #gathering: Gathering[] = [];
  /**
   * The sent batches without a response. An array, because there are few, and a Set would delay their garbage
   * collection (see base/number-map.ts).
   */
  readonly #batches: ReadBatch[] = [];
  #lastRefusal: EraftError | undefined;

  constructor(parts: PipelineParts, owner: ReadOwner, group: number) {
    this.group = group;
    this.#parts = parts;
    this.#owner = owner;
    this.#lane = new Lane(owner.traffic);
    this.#backoff = new Backoff(parts.clock, parts.random, { firstMs: 10, mostMs: 500 });
  }

  get lastRefusal(): EraftError | undefined {
    return this.#parts.channel.isUp ? this.#lastRefusal : (this.#parts.channel.lastReason ?? this.#lastRefusal);
  }

  get isQuiet(): boolean {
    return this.#gathering.length === 0 && this.#batches.length === 0;
  }

  /** Adds a read to a batch. If this throws an EraftError, the read was not added. */
  put(shard: Shard, call: ReadCall, keys: readonly Bytes[], kind: ReadKind): void {
    if (keys.length > LIMITS.readKeysMax) throw tooLarge(keys.length, LIMITS.readKeysMax, 'keys');
    let gathering = this.#open(shard, kind);
    if (!this.#encode(gathering.scratch, keys)) {
      gathering = this.#openNew(shard, kind);
      if (!this.#encode(gathering.scratch, keys)) {
        throw new EraftError(
          'ERAFT_BATCH_TOO_LARGE',
          `the keys of this call exceed the request limit of ${FRAME_BYTES_MAX} bytes; split it into smaller calls`,
        );
      }
    }
    gathering.calls.push(call);
    call.place = this;
  }

  #open(shard: Shard, kind: ReadKind): Gathering {
    for (let i = this.#gathering.length - 1; i >= 0; i--) {
      const gathering = this.#gathering[i];
      if (gathering?.shard.neighbour === shard.neighbour && sameKind(gathering.kind, kind)) return gathering;
    }
    return this.#openNew(shard, kind);
  }

  #openNew(shard: Shard, kind: ReadKind): Gathering {
    const gathering = { shard, kind, scratch: this.#owner.backlog.spares.take(), calls: [] };
    this.#gathering.push(gathering);
    return gathering;
  }

  /** Appends the keys to a batch. Returns false, and leaves the batch unchanged, if they do not fit. */
  #encode(scratch: ReadScratch, keys: readonly Bytes[]): boolean {
    const { keys: keysBefore, dataBytes: bytesBefore } = scratch;
    const { keyBytesMax } = this.#parts.channel.limits;
    try {
      for (const key of keys) {
        const bytes = key.length > keyBytesMax ? key.length : scratch.add(key);
        if (bytes > keyBytesMax) throw keyTooLarge(bytes, keyBytesMax);
        if (bytes === 0) throw keyEmpty();
      }
    } catch (error) {
      scratch.rollBack(keysBefore, bytesBefore);
      throw error;
    }
    if (scratch.keys > LIMITS.readKeysMax || scratch.frameBytes > FRAME_BYTES_MAX) {
      scratch.rollBack(keysBefore, bytesBefore);
      return false;
    }
    this.#owner.backlog.keys += scratch.keys - keysBefore;
    this.#owner.backlog.bytes += scratch.dataBytes - bytesBefore;
    return true;
  }

  /**
   * Resends failed batches, then sends new ones as far as the quota allows. Called at the end of a turn and after a
   * backoff.
   */
  flush(): void {
    const { channel } = this.#parts;
    if (!channel.isUp || this.#backoff.waiting) return;
    for (const batch of [...this.#batches]) {
      if (batch.outstanding) continue;
      if (!batch.wanted) {
        this.#forget(batch);
        this.#parts.turn.touch(); // Other batches may be waiting for the freed quota.
      } else if (channel.isUp) this.#send(batch);
    }
    while (this.#gathering.length > 0 && channel.isUp && this.#lane.hasRoom) {
      const gathering = this.#gathering.shift();
      if (gathering === undefined) return;
      const batch = this.#seal(gathering);
      if (batch !== undefined) this.#send(batch);
    }
  }

  #forget(batch: ReadBatch): void {
    const at = this.#batches.indexOf(batch);
    if (at < 0) return;
    this.#batches.splice(at, 1);
    this.#lane.leave(batch.frame.length);
  }

  #seal(gathering: Gathering): ReadBatch | undefined {
    const { kind, scratch, calls } = gathering;
    const { backlog } = this.#owner;
    backlog.keys -= scratch.keys;
    backlog.bytes -= scratch.dataBytes;
    let batch: ReadBatch | undefined;
    if (calls.some((call) => !call.done)) {
      batch = new ReadBatch(this, gathering, scratch.frame(kind.consistency, kind.flags, kind.minRevision));
      for (const call of calls) call.place = batch;
      this.#batches.push(batch);
      this.#lane.enter(batch.frame.length);
    }
    backlog.spares.giveBack(scratch);
    return batch;
  }

  #send(batch: ReadBatch): void {
    batch.outstanding = true;
    let deadline = 0;
    for (const call of batch.calls) if (!call.done && call.deadline > deadline) deadline = call.deadline;
    const { channel, turn } = this.#parts;
    channel.send(batch.frame, FRAME.read, this.group, deadline - turn.now(), batch, batch.shard.neighbour);
  }

  onAnswer(batch: ReadBatch, body: Uint8Array): void {
    const { entries } = decodeReadResult(body);
    let keys = 0;
    for (const call of batch.calls) keys += call.count;
    if (entries.count !== keys) throw malformed(`${entries.count} entries for ${keys} keys`);
    this.#forget(batch);
    this.#lastRefusal = undefined;
    this.silence.end();
    // Resetting the backoff cancels the retry of rejected batches, so a flush is needed.
    const othersWait = this.#backoff.waiting;
    this.#backoff.reset();
    if (entries.leavesOut && (batch.kind.flags & READ_FLAG.noValues) === 0) this.#takeSome(batch, body);
    else for (const call of batch.calls) this.#settle(call, entries);
    // Reads for other groups may also be waiting for the freed quota.
    if (othersWait || this.#gathering.length > 0 || this.#owner.backlog.keys > 0) this.#parts.turn.touch();
  }

  /**
   * Settles a call with its entries. Always advances the reader past them, even if the call is already settled or
   * decoding fails.
   */
  #settle(call: ReadCall, entries: EntryReader): void {
    if (call.done) {
      entries.skip(call.count);
      return;
    }
    const end = entries.position + call.count;
    let value: unknown;
    try {
      value = call.take(entries);
    } catch (error) {
      entries.skip(end - entries.position);
      this.#parts.pending.reject(call, error);
      return;
    }
    if (this.#parts.pending.settle(call)) call.resolve(value);
  }

  /**
   * Handles a response that omitted values to stay within the frame limit. The affected reads are retried in smaller
   * batches.
   */
  #takeSome(batch: ReadBatch, body: Uint8Array): void {
    const keys = decodeReadKeys(frameBody(batch.frame));
    const { entries } = decodeReadResult(body);
    let at = 0;
    let room = 0;
    for (const call of batch.calls) {
      const from = at;
      at += call.count;
      const bytes = entries.peekLeftOut(call.count);
      if (bytes === 0 || call.done) {
        this.#settle(call, entries);
        continue;
      }
      entries.skip(call.count);
      if (batch.calls.length === 1) {
        this.#parts.pending.reject(call, answerTooLarge(bytes, this.#parts.channel.limits.frameBytesMax));
        continue;
      }
      room -= bytes;
      if (room < 0) {
        this.#openNew(batch.shard, batch.kind);
        room = this.#parts.channel.limits.frameBytesMax / 2 - bytes;
      }
      this.put(batch.shard, call, keys.slice(from, at), batch.kind);
      if (room < 0) this.#openNew(batch.shard, batch.kind); // This read is so large that it needs a batch of its own.
    }
    this.#parts.turn.touch();
  }

  onRefused(batch: ReadBatch, error: EraftError): void {
    batch.outstanding = false;
    if (error.code === 'ERAFT_NOT_HERE') {
      this.#forget(batch);
      this.#owner.notHere(batch.shard, looseReads(batch));
      return;
    }
    this.#lastRefusal = error;
    const isStale = batch.kind.consistency === CONSISTENCY.stale;
    if (error.code === 'ERAFT_KEY_LENT' && (batch.calls.length > 1 || isStale)) this.#divide(batch);
    if (mayRead(error)) {
      if (isAboutReplica(error)) this.#parts.channel.fail(error);
      this.#backoff.wait(() => this.flush());
      return;
    }
    this.#forget(batch);
    for (const call of batch.calls) this.#parts.pending.reject(call, error);
    this.#parts.turn.touch();
  }

  /**
   * Splits a batch that is blocked by a transaction lock into up to eight smaller ones, so that unaffected reads can
   * proceed. A single blocked stale read becomes linearizable, so that it waits in the leader's lock wait queue.
   */
  #divide(batch: ReadBatch): void {
    this.#forget(batch);
    const reads = looseReads(batch).filter(({ call }) => !call.done);
    const kind = batch.calls.length > 1 ? batch.kind : { ...batch.kind, consistency: CONSISTENCY.linearizable };
    for (const [i, { call, keys }] of reads.entries()) {
      if (i % Math.ceil(reads.length / 8) === 0) this.#openNew(batch.shard, kind);
      this.put(batch.shard, call, keys, kind);
    }
    this.#openNew(batch.shard, kind);
  }

  /** Cancels the retry delay after a reconnect. */
  onUp(): void {
    this.#backoff.reset();
  }

  onEnded(): void {
    this.#backoff.cancel();
  }
}

function looseReads({ calls, frame, kind }: ReadBatch): LooseRead[] {
  const keys = decodeReadKeys(frameBody(frame));
  let at = 0;
  return calls.map((call) => {
    at += call.count;
    return { call, kind, keys: keys.slice(at - call.count, at) };
  });
}

function sameKind(a: ReadKind, b: ReadKind): boolean {
  return a.consistency === b.consistency && a.minRevision === b.minRevision && a.flags === b.flags;
}

export function answerTooLarge(bytes: number, bytesMax: number): EraftError {
  const message = `the values total at least ${bytes} bytes, but a response is limited to ${bytesMax}; read fewer keys per call`;
  return new EraftError('ERAFT_FRAME_TOO_LARGE', message, { bytes, bytesMax });
}

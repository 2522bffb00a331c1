import { EraftError } from '../../base/errors.js';
import { invariant } from '../../base/invariant.js';
import { KiB, MiB } from '../../base/limits.js';
import type { Pool } from '../../base/pool.js';
import { SMALL_RESPONSE_BYTES } from '../../base/send-capacity.js';
import { FRAME, FRAME_HEADER_BYTES, writeFrameHeader } from '../../proto/frame.js';
import { u32At } from '../../proto/integers.js';
import { setLogTime } from '../../proto/response-log-time.js';
import { BATCH_HEADER_BYTES } from '../../storage/index.js';
import type { NodeDeps } from '../node-deps.js';
import type { PendingRequest } from '../pending-request.js';
import { type Requester, type ResponseSink, sinkOf } from '../requester.js';
import { checkLocalReadsAllowed, currentLogTime, isReadableSynchronously } from './local-reads.js';
import { canAccept, type ParkedPointRead, type ParkedRead, ParkedReads } from './parked.js';
import {
  CALL_READS_MAX,
  OUTPUT_START,
  PlainReadExecutor,
  paddedReadBytes,
  READ_BYTES_PER_MS,
  TURN_BYTES,
} from './plain-reads.js';
import { BATCH_TAG_OFFSET, type PendingScan, type QueuedPlainRead, ReadRound } from './read-round.js';

const OUTPUT_BUFFER_BYTES = 256 * KiB;
/** An output buffer that has grown beyond this size is replaced after use, to free its memory. */
const OUTPUT_RETAINED_BYTES_MAX = 8 * MiB;

/**
 * The per-turn budget for unparked reads. They are usually large, and are served after the other reads. The budget is
 * separate, so that the other reads cannot starve them.
 */
const UNPARKED_TURN_BYTES = MiB;
/** The maximum number of reads and scans in flight on the read threads. Each may produce a full-size frame. */
const ASYNC_READS_MAX = 32;
/** The part of `ASYNC_READS_MAX` that scans may use. The remainder is reserved for point reads. */
const ASYNC_SCANS_MAX = ASYNC_READS_MAX / 2;

/** A scan that may start: its ReadIndex, if it needs one, has been confirmed and applied. */
interface ReadyScan {
  readonly round: ReadRound;
  readonly scan: PendingScan;
}

/**
 * Why a round is being served. A `new` round has just become ready. The reads of a `deferred` round have missed the
 * caches while the read threads were busy, and those of an `unparked` round have waited for their sink.
 */
type Origin = 'new' | 'deferred' | 'unparked';

type ReadExecutorDeps = NodeDeps<'cluster' | 'turns' | 'tags' | 'bufferPool' | 'stateMachine' | 'clock'>;

/**
 * Executes the reads of all groups against the storage engine, once their round is ready. Point reads that hit the
 * cache complete synchronously. The others, and all scans, run on the engine's read threads. While those are busy,
 * misses wait in a queue of their own, so that they do not delay the reads that hit the cache.
 *
 * The executor works in bounded steps, because a small request can produce a large response. If a sink has too much
 * unsent data, its reads are parked until it drains, so that they do not delay other clients.
 */
export class ReadExecutor {
  readonly #deps: ReadExecutorDeps;
  readonly #plainReads: PlainReadExecutor<QueuedPlainRead>;
  readonly #parked = new ParkedReads();
  readonly #parkedPool: Pool;
  /** Scans are served round-robin by sink, so that one client's scans cannot starve another's. */
  readonly #scansBySink = new Map<ResponseSink, ReadyScan[]>();
  #scansInFlight = 0; // the scans that are running on the read threads
  /**
   * The reads and scans in flight on the read threads. It is an array because it is short, and because a Set would
   * delay the garbage collection of removed requests (see base/number-map.ts).
   */
  readonly #asyncReads: PendingRequest[] = [];
  /**
   * The request bodies of in-flight reads whose sink can accept only a small response (up to `SMALL_RESPONSE_BYTES`).
   * If the response turns out to be large, the read is parked and repeated.
   */
  readonly #bodiesForRetry = new Map<PendingRequest, Uint8Array>();
  readonly #largeResponseSinks = new WeakSet<ResponseSink>(); // sinks whose last response was large
  #isCallSmallOnly = false; // whether the current call (see `#selectNextCall`) is limited to small responses
  #readyRounds: ReadRound[] = [];
  #unparkedRounds: ReadRound[] = [];
  /** The misses that wait for the read threads, oldest first. They remain charged to the pool of pending reads. */
  #deferredReads: ParkedPointRead[] = [];
  #deferredRounds: ReadRound[] = [];
  /** The unparked read that was most recently passed to the read threads. */
  #lastAsyncUnparked: PendingRequest | undefined;
  /** True if the previous turn's budget did not suffice for its rounds. */
  #hasBacklog = false;
  /** True once the current round has had a large plain read. Its other plain reads then become requests. */
  #hasLargePlainRead = false;
  #turnBytesLeft = TURN_BYTES;
  #unparkedTurnBytesLeft = UNPARKED_TURN_BYTES;
  #output = new Uint8Array(OUTPUT_BUFFER_BYTES);

  /** @param parkedPool - Limits the number and total size of the requests that wait for their sink to drain. */
  constructor(deps: ReadExecutorDeps, parkedPool: Pool) {
    this.#deps = deps;
    this.#parkedPool = parkedPool;
    this.#plainReads = new PlainReadExecutor({
      clock: deps.clock,
      readBatches: (group, batches, out, barrier) => {
        try {
          const output = deps.stateMachine.readDirect(group, batches, out, barrier?.index, barrier?.dueCutoff);
          this.#hasLargePlainRead ||= output.kind === 'tooSmall';
          return output.kind === 'written' ? output.bytes : 0;
        } catch (error) {
          // The reads have left their round. As misses they become requests, which fail when the node stops.
          if (EraftError.is(error) && error.code === 'ERAFT_FAILED') return 0;
          throw error;
        }
      },
      onServed: (_group, { requester }, _isLeased, responseBytes) => {
        if (responseBytes < SMALL_RESPONSE_BYTES) return;
        this.#largeResponseSinks.add(sinkOf(requester));
        this.#hasLargePlainRead = true;
      },
      mustStop: () => this.#hasLargePlainRead,
    });
  }

  /** True if the client's last response was large. Its reads must then be requests, so that they are served last. */
  expectsLargeResponse(requester: Requester): boolean {
    return this.#largeResponseSinks.has(sinkOf(requester));
  }

  /** Queues a round whose reads may now be executed. */
  add(round: ReadRound): void {
    this.#readyRounds.push(round);
  }

  /** Serves the plain reads of a round whose index is applied. Returns those that must become requests. */
  servePlainReads(round: ReadRound, reads: QueuedPlainRead[]): QueuedPlainRead[] {
    const { replica, readIndex: index, dueCutoff } = round;
    const isReadable = isReadableSynchronously(replica) && checkLocalReadsAllowed(this.#deps.cluster) === null;
    // Reads that are left from an earlier turn go first.
    if (round.isInvalid || !isReadable || this.#hasBacklog) return reads;
    const logTime = currentLogTime(replica);
    this.#hasLargePlainRead = false;
    const result = this.#plainReads.serve(
      replica.groupId,
      reads,
      logTime,
      { index, dueCutoff, logTime },
      this.#turnBytesLeft,
    );
    this.#turnBytesLeft -= result.spentBytes;
    return result.triedCount === reads.length
      ? result.unserved
      : result.unserved.concat(reads.slice(result.triedCount));
  }

  startTurn(): void {
    this.#hasBacklog = this.#readyRounds.length > 0;
    this.#turnBytesLeft = TURN_BYTES;
    this.#unparkedTurnBytesLeft = UNPARKED_TURN_BYTES;
  }

  /** Schedules a turn if reads are parked, because a sink may have regained send capacity. */
  resume(): void {
    if (!this.#parked.isEmpty) this.#deps.turns.requestDataTurn();
  }

  serve(): void {
    if (this.#deferredReads.length > 0 && this.#deferredRounds.length === 0)
      this.#deferredRounds = this.#toRounds(this.#deferredReads.splice(0, ASYNC_READS_MAX - this.#asyncReads.length));
    if (this.#deferredRounds.length > 0) this.#deferredRounds = this.#serveRounds(this.#deferredRounds, 'deferred');
    if (this.#readyRounds.length > 0) this.#readyRounds = this.#serveRounds(this.#readyRounds, 'new');
    if (!this.#parked.isEmpty && this.#unparkedRounds.length === 0)
      this.#unparkedRounds = this.#toRounds(this.#parked.takeReady());
    const hasUnparked = this.#unparkedRounds.length > 0;
    if (hasUnparked) this.#unparkedRounds = this.#serveRounds(this.#unparkedRounds, 'unparked');
    if (this.#scansBySink.size > 0) this.#serveScans();
    // At `ASYNC_READS_MAX`, waiting reads request no turn, because the next read that completes requests one.
    const needsThreads = hasUnparked || this.#deferredReads.length > 0 || this.#deferredRounds.length > 0;
    if (this.#readyRounds.length > 0 || (needsThreads && this.#asyncReads.length < ASYNC_READS_MAX))
      this.#deps.turns.requestDataTurn();
  }

  /**
   * Drops the parked reads that have timed out, whose requester has disconnected, or whose replica has stopped or lost
   * the leadership that they rely on.
   */
  sweep(): void {
    this.#parked.sweep((parked) => {
      const { pending } = parked;
      if (parked.kind === 'point') this.#deps.tags.release(parked.tag);
      if (!pending.releaseIfAbandoned()) pending.rejectNotLeader();
    });
    this.#deferredReads = this.#deferredReads.filter(({ tag, pending }) => {
      const isAbandoned = pending.releaseIfAbandoned();
      if (isAbandoned) this.#deps.tags.release(tag);
      return !isAbandoned;
    });
  }

  /** Registers the callback that receives the result of a read. Returns its tag. */
  registerCompletion(pending: PendingRequest, round: ReadRound): number {
    return this.#deps.tags.register((error, bytes, start, end) => {
      const body = this.#bodiesForRetry.size === 0 ? undefined : this.#bodiesForRetry.get(pending);
      if (body !== undefined) this.#bodiesForRetry.delete(pending);
      const isLarge = end - start > SMALL_RESPONSE_BYTES;
      const fits = error !== undefined || canAccept(pending.sink, isLarge);
      if (body === undefined || fits) this.#respond(pending, round, FRAME.readReply, error, bytes, start, end);
      else {
        this.#onAsyncDone(pending);
        const tag = this.registerCompletion(pending, round);
        this.#park({ kind: 'point', round, pending, body, tag, isLarge });
      }
    });
  }

  /** Serves rounds in order until a limit is reached. Returns the unfinished rounds. */
  #serveRounds(rounds: ReadRound[], origin: Origin): ReadRound[] {
    const identityError = checkLocalReadsAllowed(this.#deps.cluster);
    let doneCount = 0;
    for (const round of rounds) {
      if (identityError !== null) this.failRound(round, (pending) => pending.reject(identityError));
      else if (round.isInvalid) this.rejectNotLeader(round);
      else if (this.#serveRound(round, origin)) round.slab.clear();
      else break;
      doneCount += 1;
    }
    return rounds.slice(doneCount);
  }

  /**
   * Sends the storage engine's result for a read or scan. The frame header is written in place, over already consumed
   * bytes before `start`.
   */
  #respond(
    pending: PendingRequest,
    round: ReadRound,
    kind: number,
    error: EraftError | undefined,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    this.#onAsyncDone(pending);
    if (error !== undefined) {
      if (round.isInvalid)
        pending.rejectNotLeader(); // the storage error is meaningless if the replica is gone
      else if (error.code === 'ERAFT_DATA_DAMAGED') pending.reject(this.#damageError(pending, error));
      else pending.reject(error);
      return;
    }
    writeFrameHeader(bytes, start - FRAME_HEADER_BYTES, kind, pending.group, pending.requestId, /* deadlineMs */ 0);
    const frame = bytes.subarray(start - FRAME_HEADER_BYTES, end);
    setLogTime(frame, currentLogTime(round.replica));
    if (round.isInvalid) {
      // This closes any RocksDB snapshot that the scan pinned.
      pending.discard(frame);
      pending.rejectNotLeader();
    } else if (pending.checkReadResult?.(frame) !== 'withhold') pending.reply(frame);
  }

  /** Reports the replica's damage. If the replica is intact, the read itself was malformed, and its error is kept. */
  #damageError({ group }: PendingRequest, error: EraftError): EraftError {
    const { damage } = this.#deps.cluster.find(group) ?? this.#deps.cluster.metaReplica;
    return damage.isIntact ? error : damage.readError();
  }

  #onAsyncDone(pending: PendingRequest): void {
    const index = this.#asyncReads.indexOf(pending);
    if (index >= 0) this.#asyncReads.splice(index, 1);
  }

  /** Rejects the remaining requests of a round whose replica or leadership is gone. */
  rejectNotLeader(round: ReadRound): void {
    this.failRound(round, (pending) => pending.rejectNotLeader());
  }

  /** Fails the unserved requests of a round, and releases their tags. */
  failRound(round: ReadRound, failRequest: (pending: PendingRequest) => void): void {
    round.forEachUnserved((pending, tag) => {
      this.#deps.tags.release(tag);
      failRequest(pending);
    });
    for (const { pending, onEnded } of round.scans) {
      failRequest(pending);
      onEnded?.();
    }
    round.endBarriers(undefined);
    round.slab.clear();
  }

  /** Executes the round's reads and queues its scans. Returns false if it hit a limit before it finished. */
  #serveRound(round: ReadRound, origin: Origin): boolean {
    const isUnparked = origin === 'unparked';
    const { appliedIndex } = round.replica;
    invariant(
      round.readIndex <= appliedIndex,
      'a read is served only after its index is applied: read index, applied',
      round.readIndex,
      appliedIndex,
    );
    round.endBarriers(round.readIndex);
    while (round.nextRead < round.reads.length) {
      const bytesLeft = isUnparked ? this.#unparkedTurnBytesLeft : this.#turnBytesLeft;
      if (bytesLeft <= 0 || (origin !== 'new' && !this.#hasAsyncCapacity(isUnparked))) return false;
      const end = this.#selectNextCall(round, isUnparked);
      if (end > round.nextOffset) this.#executeCall(round, end, origin);
    }
    for (const scan of round.scans) {
      const { sink } = scan.pending;
      const queue = this.#scansBySink.get(sink);
      if (queue === undefined) this.#scansBySink.set(sink, [{ round, scan }]);
      else queue.push({ round, scan });
    }
    return true;
  }

  /**
   * Ordinary reads are served first, and could keep `ASYNC_READS_MAX` exhausted forever. One unparked read may
   * therefore always be in flight, and so may one scan (see `#serveScans`).
   */
  #hasAsyncCapacity(isUnparked: boolean): boolean {
    if (this.#asyncReads.length < ASYNC_READS_MAX) return true;
    return isUnparked && !this.#asyncReads.some((pending) => pending === this.#lastAsyncUnparked);
  }

  #serveScans(): void {
    const identityError = checkLocalReadsAllowed(this.#deps.cluster);
    for (const [sink, scans] of this.#scansBySink) {
      // The next completion resumes this loop.
      if (this.#scansInFlight >= (this.#asyncReads.length < ASYNC_READS_MAX ? ASYNC_SCANS_MAX : 1)) return;
      const next = scans.shift();
      this.#scansBySink.delete(sink);
      // Move the sink to the end of the map, where this loop visits it again.
      if (scans.length > 0) this.#scansBySink.set(sink, scans);
      if (next === undefined) continue;
      const { round, scan } = next;
      if (identityError !== null) scan.pending.reject(identityError);
      else if (round.isInvalid) scan.pending.rejectNotLeader();
      else if (this.#tryStartScan(scan, round)) continue;
      scan.onEnded?.();
    }
  }

  /**
   * Selects the consecutive reads that go to the storage engine in the next call. Skips leading reads that must be
   * parked or are abandoned. Sets `#isCallSmallOnly`, and returns the offset in the round's buffer (`slab`) at which
   * the selected reads end.
   */
  #selectNextCall(round: ReadRound, isUnparked: boolean): number {
    const { reads, slab } = round;
    const readsMax = isUnparked ? 1 : CALL_READS_MAX; // an unparked read is likely to be large
    let end = round.nextOffset;
    for (let i = round.nextRead; i < reads.length && i - round.nextRead < readsMax; i += 1) {
      const pending = reads[i] as PendingRequest;
      const { sendCapacity = 'any' } = pending.sink;
      const length = u32At(slab.bytes, end);
      const expectsLarge = this.#largeResponseSinks.has(pending.sink);
      const mustSkip = pending.releaseIfAbandoned() || sendCapacity === 'none' || (expectsLarge && !isUnparked);
      const isSmallOnly = sendCapacity === 'small';
      if (end > round.nextOffset && (mustSkip || isSmallOnly !== this.#isCallSmallOnly)) return end;
      this.#isCallSmallOnly = isSmallOnly;
      // Parking also serves to lower a read's priority: one that is expected to be large then runs alone, after the
      // others. It need not wait for its sink to drain, so `isLarge` is false.
      if (mustSkip) this.#parkNextRead(round, /* isLarge */ false);
      end += paddedReadBytes(length);
    }
    return end;
  }

  /**
   * Parks the round's next read, or drops it if it is abandoned. With `isLarge`, the read stays parked until its sink
   * can accept a large response.
   */
  #parkNextRead(round: ReadRound, isLarge: boolean): void {
    const { slab } = round;
    const pending = round.reads[round.nextRead] as PendingRequest;
    const length = u32At(slab.bytes, round.nextOffset);
    const tag = u32At(slab.bytes, round.nextOffset + BATCH_TAG_OFFSET);
    const start = round.nextOffset + BATCH_HEADER_BYTES;
    if (pending.releaseIfAbandoned()) this.#deps.tags.release(tag);
    else this.#park({ kind: 'point', round, pending, body: slab.bytes.slice(start, start + length), tag, isLarge });
    round.nextRead += 1;
    round.nextOffset += paddedReadBytes(length);
  }

  /**
   * Executes the round's reads up to the offset `end`, and responds to them. Requests and results both start with a u32
   * length and a u32 tag. An empty result means that the read has missed the caches.
   */
  #executeCall(round: ReadRound, end: number, origin: Origin): void {
    const { stateMachine, tags, clock } = this.#deps;
    const isUnparked = origin === 'unparked';
    const defersMisses = origin === 'new' && (this.#deferredReads.length > 0 || !this.#hasAsyncCapacity(isUnparked));
    const { groupId: group } = round.replica;
    const { bytes } = round.slab;
    const buffer = this.#isCallSmallOnly ? this.#output.subarray(0, OUTPUT_START + SMALL_RESPONSE_BYTES) : this.#output;
    const startedAt = clock.now();
    let result = stateMachine.read(group, bytes, round.nextOffset, end, buffer, OUTPUT_START, defersMisses);
    while (result.kind === 'tooSmall' && !this.#isCallSmallOnly) {
      this.#output = new Uint8Array(Math.max(2 * this.#output.length, OUTPUT_START + result.bytesNeeded));
      result = stateMachine.read(group, bytes, round.nextOffset, end, this.#output, OUTPUT_START, defersMisses);
    }
    if (result.kind === 'tooSmall') this.#parkNextRead(round, /* isLarge */ true);
    const written = result.kind === 'tooSmall' ? 0 : result.bytes;
    let spent = written + (clock.now() - startedAt) * READ_BYTES_PER_MS;
    const output = this.#output;
    let offset = OUTPUT_START;
    while (offset < OUTPUT_START + written) {
      const length = u32At(output, offset);
      const start = offset + BATCH_HEADER_BYTES;
      const pending = round.reads[round.nextRead] as PendingRequest;
      const requestBytes = u32At(bytes, round.nextOffset);
      const bodyOffset = round.nextOffset + BATCH_HEADER_BYTES;
      round.nextRead += 1;
      round.nextOffset += paddedReadBytes(requestBytes);
      if (length >= SMALL_RESPONSE_BYTES) this.#largeResponseSinks.add(pending.sink);
      else this.#largeResponseSinks.delete(pending.sink);
      if (length === 0 && defersMisses) {
        const body = bytes.slice(bodyOffset, bodyOffset + requestBytes);
        const tag = u32At(output, offset + BATCH_TAG_OFFSET);
        this.#deferredReads.push({ kind: 'point', round, pending, body, tag, isLarge: false });
        spent += requestBytes;
      } else if (length === 0) {
        this.#asyncReads.push(pending);
        if (isUnparked) this.#lastAsyncUnparked = pending;
        if (this.#isCallSmallOnly)
          this.#bodiesForRetry.set(pending, bytes.slice(bodyOffset, bodyOffset + requestBytes));
      } else {
        const complete = tags.release(u32At(output, offset + BATCH_TAG_OFFSET));
        complete?.(/* error */ undefined, output, start, start + length);
      }
      offset += paddedReadBytes(length);
    }
    if (isUnparked) this.#unparkedTurnBytesLeft -= spent;
    else this.#turnBytesLeft -= spent;
    if (this.#output.length > OUTPUT_RETAINED_BYTES_MAX) this.#output = new Uint8Array(OUTPUT_BUFFER_BYTES);
  }

  /** Returns false if the scan is abandoned or parked. */
  #tryStartScan(scan: PendingScan, round: ReadRound): boolean {
    const { pending, body, onSnapshotMissing } = scan;
    if (pending.releaseIfAbandoned()) return false;
    if (!canAccept(pending.sink, /* isLarge */ true)) {
      this.#park({ kind: 'scan', round, pending, scan, isLarge: true });
      return false;
    }
    const { stateMachine, tags } = this.#deps;
    this.#asyncReads.push(pending);
    this.#scansInFlight += 1;
    const tag = tags.register((error, bytes, start, end) => {
      this.#onAsyncDone(pending);
      this.#scansInFlight -= 1;
      scan.onEnded?.(end - start);
      const isSnapshotMissing = error?.code === 'ERAFT_SNAPSHOT_LOST';
      // `onSnapshotMissing` returns true if it has taken over the request.
      if (isSnapshotMissing && onSnapshotMissing?.() === true) return;
      this.#respond(pending, round, pending.isWatch ? FRAME.changes : FRAME.scanPage, error, bytes, start, end);
    });
    // A watch reads a page of recent changes, which is scheduled like a scan.
    if (pending.isWatch) stateMachine.readChanges(round.replica.groupId, tag, body);
    else stateMachine.scan(round.replica.groupId, tag, body, 0, body.length);
    return true;
  }

  #park(parked: ParkedRead): void {
    const { pending } = parked;
    const { sink } = pending;
    // A read that is parked only to lower its priority is not charged to `#parkedPool`.
    if (!canAccept(sink, parked.isLarge) && !pending.moveToPool(this.#parkedPool)) {
      if (parked.kind === 'point') this.#deps.tags.release(parked.tag);
      const message = 'too many reads are waiting for clients that are not consuming their responses. Retry later';
      pending.reject(new EraftError('ERAFT_OVERLOADED', message));
      return;
    }
    this.#parked.add(parked);
  }

  /** Collects reads that can continue into new rounds, one per replica and term. */
  #toRounds(reads: readonly ParkedRead[]): ReadRound[] {
    const rounds: ReadRound[] = [];
    for (const read of reads) {
      const { replica, term } = read.round;
      let round = rounds.find((other) => other.replica === replica && other.term === term);
      if (round === undefined) {
        round = new ReadRound(replica, this.#deps.bufferPool, term);
        rounds.push(round);
      }
      if (read.kind === 'scan') round.scans.push(read.scan);
      else round.addRead(read.body, read.tag, read.pending);
    }
    return rounds;
  }
}

// Answers linearizable point reads on a listener thread, from the memory of the node's storage. The reads of one turn
// and group cross the native boundary together. Any read that this cannot answer goes to the Raft thread as a request.
//
// SAFETY: a read that the Raft thread never sees is linearizable.
// Claim:   it sees every write that was acknowledged before it arrived.
// Why:     either the storage engine finds that the group's lease covers its keys, or the read waits for a
//          `ReadBarrier` that was requested after it had arrived. That is a ReadIndex round
//          (ts/kv/reads/read-queue.ts), and the engine serves the read only from a state that includes the round's
//          index. A later state is as good, because it contains only committed entries.
// Tested:  the simulator's option `directReads`, and test/integration/server/listener-threads.test.ts
import type { Clock } from '../../base/clock.js';
import {
  type BatchReader,
  type PlainRead,
  PlainReadExecutor,
  type ReadBarrier,
  summaryIfPlain,
  TURN_BYTES,
} from '../../kv/reads/plain-reads.js';
import type { Requester } from '../../kv/requester.js';
import type { KvService } from '../../kv/service.js';
import { copyFrame, FRAME_DEADLINE_OFFSET, FRAME_GROUP_OFFSET, frameBody } from '../../proto/frame.js';
import { putU32, u32At } from '../../proto/integers.js';
import type { DirectReads } from '../../threads/direct-reads.js';

/**
 * Reads that wait longer for a barrier are sent as requests. The Raft thread then finds out why, and enforces
 * deadlines.
 */
const BARRIER_WAIT_MS_MAX = 250;
/** A thread reports load at most this often: one sample read, and the keys read in its group since the last report. */
const METER_INTERVAL_MS = 10;

export interface DirectReadQueueDeps extends Pick<KvService, 'readBarrier' | 'meterReads'> {
  readonly storage: Pick<DirectReads, 'roleIn' | 'leaseLogTime' | 'readBatches' | 'countRead'>;
  readonly clock: Clock;
  /** Sends a request to the Raft thread. */
  readonly send: (frame: Uint8Array, requester: Requester) => void;
}

export class DirectReadQueue implements BatchReader {
  readonly #deps: DirectReadQueueDeps;
  /** The reads of this turn, by group. */
  #arrived = new Map<number, PlainRead[]>();
  readonly #executor: PlainReadExecutor<PlainRead>;
  /** The keys that were read in each group that this node leads, and that the node has not been told about. */
  readonly #unmeteredKeys = new Map<number, number>();
  #nextMeterAt = 0;

  constructor(deps: DirectReadQueueDeps) {
    const { storage, clock } = deps;
    this.#deps = deps;
    this.#executor = new PlainReadExecutor({
      clock,
      readBatches: (...args) => storage.readBatches(...args),
      onServed: (group, { frame, summary }, isLeased) =>
        this.countRead(group, frameBody(frame), summary.keyCount, isLeased),
    });
  }

  /** Handles any request. `frame` is valid only during the call. */
  handle(frame: Uint8Array, requester: Requester): void {
    // The header's fields are accessed in place, because `readFrameHeader` allocates.
    const group = u32At(frame, FRAME_GROUP_OFFSET);
    const summary = this.#deps.storage.roleIn(group) && summaryIfPlain(frame);
    if (summary === undefined) {
      this.#deps.send(frame, requester);
      return;
    }
    if (this.#arrived.size === 0) this.#deps.clock.endOfTurn(() => this.#startRounds());
    const read = { frame: copyFrame(frame), summary, requester };
    const reads = this.#arrived.get(group);
    if (reads === undefined) this.#arrived.set(group, [read]);
    else reads.push(read);
  }

  logTimeIfCurrent(group: number): number | undefined {
    return this.#deps.storage.leaseLogTime(group);
  }

  readBatches(group: number, batches: Uint8Array, out: Uint8Array, barrier: ReadBarrier | undefined): number {
    return this.#deps.storage.readBatches(group, batches, out, barrier);
  }

  countRead(group: number, batch: Uint8Array, keyCount: number, isLeased = true): void {
    this.#deps.storage.countRead(keyCount, isLeased);
    this.#meter(group, batch, keyCount);
  }

  #startRounds(): void {
    const { storage } = this.#deps;
    const arrived = this.#arrived;
    this.#arrived = new Map();
    for (const [group, reads] of arrived) {
      const logTime = storage.leaseLogTime(group);
      if (logTime === undefined) this.#awaitBarrier(group, reads);
      else this.#serve(group, reads, logTime, /* barrier */ undefined);
    }
  }

  /** For reads without a lease, and for reads that the lease does not cover, such as of a constantly written key. */
  #awaitBarrier(group: number, reads: PlainRead[]): void {
    if (this.#deps.storage.roleIn(group) !== 'leader') {
      this.#send(reads);
      return;
    }
    const { clock } = this.#deps;
    const startedAt = clock.now();
    let waitMs = BARRIER_WAIT_MS_MAX;
    // A read keeps half of its time for being sent as a request. A deadline of zero means that it has none.
    for (const { frame } of reads) waitMs = Math.min(waitMs, u32At(frame, FRAME_DEADLINE_OFFSET) / 2 || waitMs);
    const finish = (barrier?: ReadBarrier): void => {
      timer.cancel();
      // Whichever of the timer and the barrier comes second finds no reads.
      const waiting = reads.splice(0);
      if (barrier !== undefined) this.#serve(group, waiting, barrier.logTime, barrier);
      else this.#send(waiting, Math.floor(clock.now() - startedAt));
    };
    const timer = clock.after(waitMs, finish);
    this.#deps.readBarrier(group).then(finish, () => finish());
  }

  #serve(group: number, reads: PlainRead[], logTime: number, barrier: ReadBarrier | undefined): void {
    const { unserved, triedCount } = this.#executor.serve(group, reads, logTime, barrier, TURN_BYTES);
    if (triedCount < reads.length)
      this.#deps.clock.endOfTurn(() => this.#serve(group, reads.slice(triedCount), logTime, barrier));
    if (barrier === undefined && unserved.length > 0) this.#awaitBarrier(group, unserved);
    else this.#send(unserved);
  }

  #send(reads: readonly PlainRead[], elapsedMs = 0): void {
    for (const { frame, requester } of reads) {
      const deadlineMs = u32At(frame, FRAME_DEADLINE_OFFSET);
      if (deadlineMs > 0) putU32(frame, FRAME_DEADLINE_OFFSET, Math.max(1, deadlineMs - elapsedMs));
      this.#deps.send(frame, requester);
    }
  }

  /** Tells the Raft thread about the load of a group that it leads, because it does not see these reads. */
  #meter(group: number, batch: Uint8Array, keyCount: number): void {
    const { storage, clock, meterReads } = this.#deps;
    if (storage.roleIn(group) !== 'leader') return;
    const total = (this.#unmeteredKeys.get(group) ?? 0) + keyCount;
    const now = clock.now();
    this.#unmeteredKeys.set(group, now < this.#nextMeterAt ? total : 0);
    if (now < this.#nextMeterAt) return;
    this.#nextMeterAt = now + METER_INTERVAL_MS;
    meterReads(group, new Uint8Array(batch), total);
  }
}

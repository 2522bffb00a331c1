// Generates benchmark load. In a closed loop, each response triggers the next operation. In an open loop, operations
// start on a fixed schedule, independent of the responses.
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';
import { threadId } from 'node:worker_threads';
import { Pacer } from './pacer.js';
import { errorCodeOf, Recorder, type Tally } from './tally.js';

/** Without this pause, a closed loop would spin while the cluster is unreachable. */
const PAUSE_AFTER_ERROR_MS = 10;
/** In an open loop, all operations that are due within this interval start together. */
const BURST_MS = 0.25;
/** In an open loop, the schedule is checked at least this often, even at a low rate. */
const PACER_INTERVAL_MS_MAX = 10;
/** Operations that complete without I/O would keep timers from running, so a closed loop yields after this long. */
const TURN_MS_MAX = 10;

export interface Load {
  /** The number of concurrent callers. In an open loop, this is the limit of operations in flight. */
  readonly callers: number;
  /** Operations per second. Absent for a closed loop. */
  readonly rate?: number | undefined;
  /** In an open loop, delays the schedule by this fraction of the interval between operations. Default: 0. */
  readonly phase?: number | undefined;
}

export interface Operations {
  chooseKind(): string;
  /** @param caller - From 0 to `callers - 1`. A caller has one operation in flight at a time. */
  send(kind: string, caller: number): Promise<unknown>;
}

/** One generator, or several in other threads. */
export interface LoadSource {
  start(load: Load): Promise<void>;
  /** Returns what has been recorded since the previous call. */
  take(): Promise<Tally>;
  /** Starts no further operations, and resolves once those in flight have completed. */
  stop(): Promise<void>;
}

export class LoadGenerator implements LoadSource {
  readonly #operations: Operations;
  readonly #recorder: Recorder;
  #isRunning = false;
  /** Ends the running loop, and waits for its operations in flight. */
  #drain = async (): Promise<void> => {};
  /** When the event loop last ran its timers; see `TURN_MS_MAX`. */
  #timersRanAt = 0;
  /** The number of operations that are due, but cannot start because all callers are busy. */
  #backlog = 0;
  #backlogMax = 0;
  #busyMsAtLastTake = 0;

  constructor(operations: Operations, recorder = new Recorder()) {
    this.#operations = operations;
    this.#recorder = recorder;
  }

  async start({ callers, rate, phase = 0 }: Load): Promise<void> {
    this.#isRunning = true;
    this.#backlog = 0;
    this.#busyMsAtLastTake = performance.eventLoopUtilization().active;
    this.#drain = rate === undefined ? this.#startClosedLoop(callers) : await this.#startOpenLoop(callers, rate, phase);
  }

  async take(): Promise<Tally> {
    const tally = this.#recorder.take();
    const { active } = performance.eventLoopUtilization();
    tally.busyMs.set(threadId, active - this.#busyMsAtLastTake);
    tally.backlogMax = this.#backlogMax;
    if (!this.#isRunning) tally.notStarted = this.#backlog;
    this.#busyMsAtLastTake = active;
    this.#backlogMax = 0;
    return tally;
  }

  stop(): Promise<void> {
    this.#isRunning = false;
    return this.#drain();
  }

  #startClosedLoop(callers: number): () => Promise<void> {
    const timer = setInterval(() => {
      this.#timersRanAt = performance.now();
    }, TURN_MS_MAX / 2);
    const loops = Array.from({ length: callers }, (_, caller) => this.#callRepeatedly(caller));
    return async () => {
      clearInterval(timer);
      await Promise.all(loops);
    };
  }

  /** The end time of one operation is reused as the start time of the next, which saves a clock reading. */
  async #callRepeatedly(caller: number): Promise<void> {
    let startMs = performance.now();
    while (this.#isRunning) {
      const kind = this.#operations.chooseKind();
      try {
        await this.#operations.send(kind, caller);
        const endMs = performance.now();
        this.#recorder.recordSuccess(kind, endMs - startMs);
        startMs = endMs;
        if (endMs - this.#timersRanAt < TURN_MS_MAX) continue;
        await nextTurn();
      } catch (error) {
        await this.#onError(kind, error);
      }
      startMs = performance.now();
    }
  }

  /**
   * Starts operations at `rate` per second, and returns the function that ends the loop and waits for them.
   *
   * Claim:   there is no coordinated omission: a slow response does not hide the operations that it delayed.
   * Why:     operation n is due at start + n / rate, and its latency is measured from that time, however late it
   *          starts. At high rates, all operations within `BURST_MS` share one due time. Operations that have not
   *          started at the end are reported as `notStarted`.
   */
  async #startOpenLoop(callers: number, rate: number, phase: number): Promise<() => Promise<void>> {
    const burstSize = Math.ceil((rate * BURST_MS) / 1_000);
    const burstMs = (burstSize * 1_000) / rate;
    // Idle callers wait in a ring, so that they take turns and all connections are used at a low rate too.
    const idle = Array.from({ length: callers }, (_, caller) => caller);
    let dueCount = 0;
    let startedCount = 0;
    let completedCount = 0;
    let onDrained = (): void => {};
    const onCompleted = (caller: number): void => {
      idle[completedCount++ % callers] = caller;
      if (this.#isRunning) startDueOperations();
      else if (completedCount === startedCount) onDrained();
    };
    const startDueOperations = (): void => {
      for (; startedCount < dueCount && startedCount - completedCount < callers; startedCount++) {
        const dueMs = pacer.startMs + Math.floor(startedCount / burstSize) * burstMs;
        void this.#callOnce(idle[startedCount % callers] as number, dueMs, onCompleted);
      }
      this.#backlog = dueCount - startedCount;
      this.#backlogMax = Math.max(this.#backlogMax, this.#backlog);
    };
    const onTick = (): void => {
      if (!this.#isRunning) return;
      dueCount = (Math.floor((performance.now() - pacer.startMs) / burstMs) + 1) * burstSize;
      startDueOperations();
    };
    // The pacer ticks once per burst, or at equal fractions of that interval.
    const pacer = await Pacer.start(burstMs / Math.ceil(burstMs / PACER_INTERVAL_MS_MAX), onTick, phase * burstMs);
    onTick(); // Without a phase, the first burst is due now.
    return async () => {
      void pacer.stop();
      if (completedCount < startedCount) await new Promise<void>((resolve) => (onDrained = resolve));
    };
  }

  async #callOnce(caller: number, dueMs: number, onCompleted: (caller: number) => void): Promise<void> {
    const kind = this.#operations.chooseKind();
    try {
      const sentMs = performance.now();
      await this.#operations.send(kind, caller);
      const endMs = performance.now();
      this.#recorder.recordSuccess(kind, endMs - dueMs, endMs - sentMs);
    } catch (error) {
      await this.#onError(kind, error);
    }
    onCompleted(caller);
  }

  #onError(kind: string, error: unknown): Promise<void> {
    this.#recorder.recordFailure(kind, errorCodeOf(error));
    return sleep(PAUSE_AFTER_ERROR_MS);
  }
}

// Generates benchmark load. In a closed loop, each response triggers the next operation. In an open loop, operations
// start on a fixed schedule, independent of the responses.
import { setTimeout as sleep } from 'node:timers/promises';
import type { Bytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { seededRandom } from '../../base/random.js';
import type { KeyValue } from '../../client/key-value.js';
import { keyAt, keyNumbering, valueGenerator } from './keys.js';
import { isMiss, OperationSource } from './operation-source.js';
import { Pacer } from './pacer.js';
import type { BenchPlan } from './plan.js';
import type { Recorder } from './recorder.js';

const PREFILL_CONCURRENCY = 1_000;
const PREFILL_ATTEMPTS_MAX = 3;

/** Without this pause, a closed loop would spin while the cluster is unreachable. */
const PAUSE_AFTER_ERROR_MS = 10;

/** In an open loop, all operations that are due within this interval start together. */
const BURST_MS = 0.25;
/** In an open loop, the schedule is checked at least this often, even at a low rate. */
const PACER_INTERVAL_MS_MAX = 10;
/** How often the open loop checks whether it was stopped. */
const STOP_POLL_MS = 5;

const nowNs = (): number => performance.now() * 1e6;

/** Writes every key once, and returns the number of keys written. */
export async function prefillKeys(
  plan: BenchPlan,
  clients: readonly Pick<KeyValue, 'put'>[],
  onProgress: (done: number) => void,
): Promise<number> {
  const nextValue = valueGenerator(plan, seededRandom(plan.seed));
  const keyNumber = keyNumbering(plan.workload);
  let next = 0;
  let done = 0;
  const worker = async (client: Pick<KeyValue, 'put'>): Promise<void> => {
    while (next < plan.keys) {
      await putWithRetries(client, keyAt(keyNumber(next++), plan.keyBytes, plan.spread), nextValue());
      done += 1;
      onProgress(done);
    }
  };
  await Promise.all(Array.from({ length: PREFILL_CONCURRENCY }, (_, i) => worker(pickRoundRobin(clients, i))));
  return done;
}

/** A put with an unknown outcome is repeated too, which is harmless because it writes the same value. */
async function putWithRetries(client: Pick<KeyValue, 'put'>, key: Bytes, value: Bytes): Promise<unknown> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await client.put(key, value);
    } catch (error) {
      const isTransient = EraftError.is(error) && (error.retryable || error.outcome === 'unknown');
      if (!isTransient || attempt === PREFILL_ATTEMPTS_MAX) throw error;
      await sleep(PAUSE_AFTER_ERROR_MS);
    }
  }
}

function pickRoundRobin<T>(list: readonly T[], i: number): T {
  const found = list[i % list.length];
  if (found === undefined) throw new RangeError('cannot pick from an empty list');
  return found;
}

/** Sends operations through the clients until `stop` is called. */
export class LoadGenerator {
  readonly #plan: BenchPlan;
  readonly #clients: readonly KeyValue[];
  readonly #source: OperationSource;
  #recorder: Recorder;
  #stopped = false;
  #inFlight = 0;
  /** In an open loop, the number of operations that are due but cannot start because the in-flight limit is reached. */
  #backlog = 0;
  #backlogMax = 0;

  /** @param source - The steps of a sweep share one, so that each step inserts new keys. */
  constructor(plan: BenchPlan, clients: readonly KeyValue[], recorder: Recorder, source = new OperationSource(plan)) {
    this.#plan = plan;
    this.#clients = clients;
    this.#recorder = recorder;
    this.#source = source;
  }

  /** Switches to a new recorder at the end of the warm-up. Operations that are in flight are counted by the new one. */
  setRecorder(recorder: Recorder): void {
    this.#recorder = recorder;
    this.#backlogMax = 0;
  }

  get backlogMax(): number {
    return this.#backlogMax;
  }

  /**
   * Resolves after `stop`, once all operations in flight have completed.
   *
   * @param onStart - Called when the load begins. An open loop first has to start its pacer thread.
   */
  async run(onStart = (): void => {}): Promise<void> {
    const inFlightMax = this.#plan.connections * this.#plan.inFlight;
    if (this.#plan.rate > 0) return this.#openLoop(inFlightMax, onStart);
    onStart();
    await Promise.all(
      Array.from({ length: inFlightMax }, (_, i) => this.#closedLoop(pickRoundRobin(this.#clients, i))),
    );
  }

  stop(): void {
    this.#stopped = true;
  }

  /** The end time of one operation is reused as the start time of the next, which saves a clock reading. */
  async #closedLoop(client: KeyValue): Promise<void> {
    let startNs = nowNs();
    while (!this.#stopped) {
      const kind = this.#source.chooseKind();
      try {
        if (isMiss(kind, await this.#source.send(client, kind))) this.#recorder.recordMiss();
        const endNs = nowNs();
        this.#recorder.recordSuccess(kind, endNs - startNs);
        startNs = endNs;
      } catch (error) {
        await this.#onError(error);
        startNs = nowNs();
      }
    }
  }

  /**
   * Claim:   there is no coordinated omission: a slow response does not hide the operations that it delayed.
   * Why:     operation n is due at start + n / rate, and its latency is measured from that time, however late it
   *          starts. At high rates, all operations within `BURST_MS` share one due time.
   */
  async #openLoop(inFlightMax: number, onStart: () => void): Promise<void> {
    const { rate } = this.#plan;
    const burstSize = Math.ceil((rate * BURST_MS) / 1_000);
    const burstNs = (burstSize * 1e9) / rate;
    let startNs = nowNs();
    let dueCount = 0; // includes the operations that have already started
    let startedCount = 0;
    const startDueOperations = (): void => {
      while (!this.#stopped && startedCount < dueCount && this.#inFlight < inFlightMax) {
        const scheduledNs = startNs + Math.floor(startedCount / burstSize) * burstNs;
        void this.#runOperation(pickRoundRobin(this.#clients, startedCount), scheduledNs, startDueOperations);
        startedCount += 1;
      }
      this.#backlog = dueCount - startedCount;
      if (this.#backlog > this.#backlogMax) this.#backlogMax = this.#backlog;
    };
    const onTick = (): void => {
      dueCount = (Math.floor((nowNs() - startNs) / burstNs) + 1) * burstSize;
      startDueOperations();
    };
    // The pacer (a precise interval timer) ticks once per burst. If bursts are more than `PACER_INTERVAL_MS_MAX` apart,
    // the time between them is divided into equal, shorter intervals.
    const pacer = await Pacer.start(burstNs / 1e6 / Math.ceil(burstNs / 1e6 / PACER_INTERVAL_MS_MAX), onTick);
    startNs = pacer.startMs * 1e6;
    onStart();
    onTick(); // The first burst is due now, one interval before the pacer's first tick.
    while (!this.#stopped) await sleep(STOP_POLL_MS);
    await pacer.stop();
    // Operations that have not started by now are dropped. They are reported only through `backlogMax`.
    while (this.#inFlight > 0) await sleep(STOP_POLL_MS);
  }

  async #runOperation(client: KeyValue, scheduledNs: number, onDone: () => void): Promise<void> {
    const kind = this.#source.chooseKind();
    this.#inFlight += 1;
    try {
      const sentNs = nowNs();
      if (isMiss(kind, await this.#source.send(client, kind))) this.#recorder.recordMiss();
      const endNs = nowNs();
      this.#recorder.recordSuccess(kind, endNs - scheduledNs, endNs - sentNs);
    } catch (error) {
      await this.#onError(error);
    }
    this.#inFlight -= 1;
    onDone();
  }

  async #onError(error: unknown): Promise<void> {
    this.#recorder.recordError(error);
    await sleep(PAUSE_AFTER_ERROR_MS);
  }
}

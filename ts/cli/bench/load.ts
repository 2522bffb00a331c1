// Generates benchmark load. In a closed loop, each response triggers the next operation. In an open loop, operations
// start on a fixed schedule, independent of the responses.
import { seededRandom } from '../../base/random.js';
import type { KeyValue, ReadOptions } from '../../client/key-value.js';
import { KeyBytes, keyAt, keyIndexes, someValue } from './keys.js';
import { Pacer } from './pacer.js';
import type { BenchPlan } from './plan.js';
import type { Kind, Recorder } from './recorder.js';

const FILL_IN_FLIGHT = 1_000;

/** Without this pause, a closed loop would spin while the cluster is unreachable. */
const PAUSE_AFTER_ERROR_MS = 10;

/** In an open loop, all operations that are due within this interval start together. */
const BURST_MS = 0.25;
/** In an open loop, the schedule is checked at least this often, even at a low rate. */
const ALARM_MS_MAX = 10;
/** How often the open loop checks whether it was stopped. */
const STOP_MS = 5;

const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

const now = (): number => performance.now() * 1e6;

/** Writes every key once, and returns the number of keys written. */
export async function fill(
  plan: BenchPlan,
  clients: readonly Pick<KeyValue, 'put'>[],
  onProgress: (done: number) => void,
): Promise<number> {
  const value = someValue(plan, seededRandom(plan.seed));
  let next = 0;
  let done = 0;
  const worker = async (client: Pick<KeyValue, 'put'>): Promise<void> => {
    while (next < plan.keys) {
      await client.put(keyAt(next++, plan.keyBytes, plan.spread), value);
      done += 1;
      onProgress(done);
    }
  };
  await Promise.all(Array.from({ length: FILL_IN_FLIGHT }, (_, i) => worker(pick(clients, i))));
  return done;
}

function pick<T>(list: readonly T[], i: number): T {
  const found = list[i % list.length];
  if (found === undefined) throw new RangeError('cannot pick from an empty list');
  return found;
}

/** Sends operations through the clients until `stop` is called. */
export class Load {
  readonly #plan: BenchPlan;
  readonly #clients: readonly KeyValue[];
  readonly #random: () => number;
  readonly #nextIndex: () => number;
  readonly #key: KeyBytes;
  readonly #readOptions: ReadOptions;
  readonly #value: Uint8Array;
  #recorder: Recorder;
  #stopped = false;
  #outstanding = 0;
  /** In an open loop, the number of operations that are due but cannot start because the in-flight limit is reached. */
  #behind = 0;
  #behindMax = 0;

  constructor(plan: BenchPlan, clients: readonly KeyValue[], recorder: Recorder) {
    this.#plan = plan;
    this.#clients = clients;
    this.#recorder = recorder;
    this.#random = seededRandom(plan.seed);
    this.#nextIndex = keyIndexes(plan.distribution, plan.keys, this.#random);
    this.#key = new KeyBytes(plan.keyBytes, plan.spread);
    this.#readOptions = { consistency: plan.consistency };
    this.#value = someValue(plan, this.#random);
  }

  /** Switches to a new recorder at the end of the warm-up. Operations that are in flight are counted by the new one. */
  recordTo(recorder: Recorder): void {
    this.#recorder = recorder;
    this.#behindMax = 0;
  }

  get behindMax(): number {
    return this.#behindMax;
  }

  /** Resolves after `stop`, once all operations in flight have completed. */
  async run(): Promise<void> {
    const capacity = this.#plan.connections * this.#plan.inFlight;
    if (this.#plan.rate > 0) await this.#openLoop(capacity);
    else await Promise.all(Array.from({ length: capacity }, (_, i) => this.#closedLoop(pick(this.#clients, i))));
  }

  stop(): void {
    this.#stopped = true;
  }

  /** The end time of one operation is reused as the start time of the next, which saves a clock reading. */
  async #closedLoop(client: KeyValue): Promise<void> {
    let begun = now();
    while (!this.#stopped) {
      const kind = this.#chooseKind();
      try {
        await this.#call(client, kind);
        const ended = now();
        this.#recorder.done(kind, ended - begun);
        begun = ended;
      } catch (error) {
        await this.#onError(error);
        begun = now();
      }
    }
  }

  /**
   * Claim:   there is no coordinated omission: a slow response does not hide the operations that it delayed.
   * Why:     operation n is due at start + n / rate, and its latency is measured from that time, however late it
   *          starts. At high rates, all operations within `BURST_MS` share one due time.
   */
  async #openLoop(capacity: number): Promise<void> {
    const { rate } = this.#plan;
    const burst = Math.ceil((rate * BURST_MS) / 1_000);
    const burstNs = (burst * 1e9) / rate;
    let start = now();
    let due = 0; // includes the operations that have already started
    let begun = 0;
    const begin = (): void => {
      while (!this.#stopped && begun < due && this.#outstanding < capacity) {
        const intended = start + Math.floor(begun / burst) * burstNs;
        void this.#operate(pick(this.#clients, begun), intended).then(begin);
        begun += 1;
      }
      this.#behind = due - begun;
      if (this.#behind > this.#behindMax) this.#behindMax = this.#behind;
    };
    const pacer = await Pacer.start(burstNs / 1e6 / Math.ceil(burstNs / 1e6 / ALARM_MS_MAX), () => {
      due = (Math.floor((now() - start) / burstNs) + 1) * burst;
      begin();
    });
    start = pacer.startMs * 1e6;
    while (!this.#stopped) await pause(STOP_MS);
    await pacer.stop();
    // Operations that have not started by now are dropped. They are reported only through `backlogMax`.
    while (this.#outstanding > 0) await pause(STOP_MS);
  }

  async #operate(client: KeyValue, intended: number): Promise<void> {
    const kind = this.#chooseKind();
    this.#outstanding += 1;
    try {
      await this.#call(client, kind);
      this.#recorder.done(kind, now() - intended);
    } catch (error) {
      await this.#onError(error);
    } finally {
      this.#outstanding -= 1;
    }
  }

  #call(client: KeyValue, kind: Kind): Promise<unknown> {
    const key = this.#key.of(this.#nextIndex());
    return kind === 'put' ? client.put(key, this.#value) : client.get(key, this.#readOptions);
  }

  async #onError(error: unknown): Promise<void> {
    this.#recorder.failed(error);
    await pause(PAUSE_AFTER_ERROR_MS);
  }

  #chooseKind(): Kind {
    const { workload, readPercent } = this.#plan;
    if (workload !== 'mixed') return workload;
    return this.#random() * 100 < readPercent ? 'get' : 'put';
  }
}

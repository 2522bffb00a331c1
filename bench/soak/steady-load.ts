// An open-loop load generator. It issues the due operations together every millisecond or two, which leaves most of the
// CPU to the nodes.
import { seededRandom } from '../../ts/base/random.js';
import { keyAt, keyIndexGenerator, randomValue } from '../../ts/cli/bench/keys.js';
import type { BenchPlan } from '../../ts/cli/bench/plan.js';
import type { OperationKind, Recorder } from '../../ts/cli/bench/recorder.js';
import type { KeyValue } from '../../ts/client/key-value.js';

const TICK_MS = 1;
const DRAIN_POLL_MS = 10;

const nowNanos = (): number => Number(process.hrtime.bigint());

/** The client methods that the load calls. */
export type LoadTarget = Pick<KeyValue, 'put' | 'get'>;

/** Receives the latency or the error of each operation. */
type ResultRecorder = Pick<Recorder, 'recordSuccess' | 'recordError'>;

/**
 * Operation n is scheduled for `start + n / rate`, and its latency is measured from that time even if it is issued
 * late. This avoids coordinated omission when a node stalls. On average it adds half a timer tick to every latency.
 */
export class SteadyLoad {
  readonly #plan: BenchPlan;
  readonly #clients: readonly LoadTarget[];
  readonly #recorder: ResultRecorder;
  readonly #random: () => number;
  readonly #nextKey: () => number;
  readonly #value: Uint8Array;
  readonly #startNanos = nowNanos();
  readonly #timer: NodeJS.Timeout;
  #issued = 0;
  #outstanding = 0;

  /** Starts the load immediately. */
  constructor(plan: BenchPlan, clients: readonly LoadTarget[], recorder: ResultRecorder) {
    this.#plan = plan;
    this.#clients = clients;
    this.#recorder = recorder;
    this.#random = seededRandom(plan.seed);
    this.#nextKey = keyIndexGenerator(plan.distribution, plan.keys, this.#random);
    this.#value = randomValue(plan, this.#random);
    this.#timer = setInterval(() => this.#issueDueOperations(), TICK_MS);
  }

  /** Stops issuing operations, and waits for the outstanding ones. */
  async stop(): Promise<void> {
    clearInterval(this.#timer);
    while (this.#outstanding > 0) await new Promise((resolve) => setTimeout(resolve, DRAIN_POLL_MS));
  }

  #issueDueOperations(): void {
    const intervalNs = 1e9 / this.#plan.rate;
    const dueCount = Math.floor((nowNanos() - this.#startNanos) / intervalNs) + 1;
    const outstandingMax = this.#plan.connections * this.#plan.inFlight;
    while (this.#issued < dueCount && this.#outstanding < outstandingMax) {
      const client = this.#clients[this.#issued % this.#clients.length];
      if (client !== undefined) void this.#runOperation(client, this.#startNanos + this.#issued * intervalNs);
      this.#issued += 1;
    }
  }

  async #runOperation(client: LoadTarget, scheduledNanos: number): Promise<void> {
    const kind: OperationKind = this.#random() * 100 < this.#plan.readPercent ? 'get' : 'put';
    const key = keyAt(this.#nextKey(), this.#plan.keyBytes);
    this.#outstanding += 1;
    try {
      if (kind === 'put') await client.put(key, this.#value);
      else await client.get(key);
      this.#recorder.recordSuccess(kind, nowNanos() - scheduledNanos);
    } catch (error) {
      this.#recorder.recordError(error);
    } finally {
      this.#outstanding -= 1;
    }
  }
}

import { MiB } from '../base/limits.js';
import { setImmediate } from '../base/timers.js';
import { MemoryHub } from '../transport/memory-network.js';
import { type SimulationCheck, SimulationFailure } from './failure.js';
import { NetworkFaults } from './network-faults.js';
import { Prng } from './prng.js';
import { Trace } from './trace.js';
import { ProcessClock, VirtualTime } from './virtual-clock.js';

/** `loss`, `duplication` and `reordering` are probabilities per Raft frame. */
const NETWORK_PROFILE = { latencyMs: 0.2, jitterMs: 2, loss: 0.1, duplication: 0.05, reordering: 0.05 };

/**
 * The virtual time, PRNG and network of one simulation run. All pending promise callbacks run before the next scheduled
 * event, so async code takes no virtual time.
 */
export class World {
  readonly time = new VirtualTime();
  readonly prng: Prng;
  /** Records the events of the run, as a hash and optionally as log lines. */
  readonly trace: Trace;
  readonly networkFaults: NetworkFaults;
  /** The in-memory network that connects the nodes. */
  readonly hub: MemoryHub;
  readonly #seed: number;
  readonly #realTimeTasks: (() => Promise<void>)[] = [];
  #failure: { readonly error: unknown } | null = null;

  constructor(seed: number, log: ((line: string) => void) | undefined) {
    this.#seed = seed;
    this.prng = new Prng(seed, 'world');
    this.trace = new Trace(() => this.time.now(), log ?? null);
    this.networkFaults = new NetworkFaults(NETWORK_PROFILE, this.prng);
    // The network starts out reliable. The `loss` fault turns this on while it is injected.
    this.networkFaults.isLossy = false;
    const clock = new ProcessClock(this.time);
    // The hub's own delays are zero, because the fault model below replaces them.
    this.hub = new MemoryHub({ clock, random: this.prng.next, delayMs: 0, jitterMs: 0, queueBytesMax: 64 * MiB });
    this.hub.faultModel = (from, to, frame) => this.networkFaults.planDelivery(from, to, frame);
    this.hub.onDelivery = (from, to, frame) => this.trace.recordFrame(from, to, frame);
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.time.at(this.time.now() + ms, resolve));
  }

  /**
   * Runs a task that waits for real I/O or threads, such as opening storage. Such tasks run one at a time, while
   * virtual time is stopped.
   */
  runInRealTime<T>(task: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => this.#realTimeTasks.push(() => task().then(resolve, reject)));
  }

  /** Lets `work` continue in the background. If it rejects, the run fails with that error. */
  spawn(work: Promise<unknown>): void {
    work.catch((error: unknown) => {
      this.#failure ??= { error };
    });
  }

  /** Fails the run because `check` was violated, and throws. The run fails even if the exception is caught. */
  fail(check: SimulationCheck, description: string, cause?: unknown): never {
    this.#failure ??= { error: new SimulationFailure(check, description, this.#seed, cause) };
    throw this.#failure.error;
  }

  /**
   * Advances virtual time until `scenario` resolves.
   *
   * @throws The first failure of the run.
   */
  async run(scenario: Promise<void>): Promise<void> {
    let isFinished = false;
    this.spawn(
      scenario.then(() => {
        isFinished = true;
      }),
    );
    for (;;) {
      await this.runUntilIdle();
      if (this.#failure !== null) throw this.#failure.error;
      if (isFinished) return;
      // Advance to the next scheduled event, and run it.
      this.time.step();
    }
  }

  /** Resolves when no further work can run without advancing virtual time. */
  async runUntilIdle(): Promise<void> {
    do {
      await this.#realTimeTasks.shift()?.();
      // Let all pending promise callbacks run.
      await new Promise((resolve) => setImmediate(resolve));
    } while (this.#realTimeTasks.length > 0);
  }
}

// Runs the loops of the workloads that accompany the main one, such as redis-workload.ts and access-workload.ts.
// Their keys contain a tilde, so the main workload's history ignores them.
import { EraftError } from '../../ts/base/errors.js';
import type { Prng } from '../../ts/simulation/prng.js';
import { ProcessClock, type VirtualTime } from '../../ts/simulation/virtual-clock.js';
import type { ClientNetwork, ClientProcess } from './client-network.js';
import type { RunEvent } from './faults/context.js';
import type { SimulatedNode } from './node.js';
import type { RunOptions } from './run-options.js';

/** The dependencies that these workloads share. */
export interface WorkloadDeps {
  readonly options: RunOptions;
  readonly network: ClientNetwork;
  readonly loops: ClientLoops;
  readonly nodes: () => readonly SimulatedNode[];
  /** Reports a notable event to the test that observes the run. */
  readonly report: (event: RunEvent) => void;
}

export class ClientLoops {
  readonly #clock: ProcessClock;
  readonly #prng: Prng;
  readonly #onUnexpectedError: (error: unknown) => void;
  readonly #stopListeners: (() => void)[] = [];
  #isStopped = false;
  #busyCount = 0;

  constructor(time: VirtualTime, prng: Prng, onUnexpectedError: (error: unknown) => void) {
    this.#clock = new ProcessClock(time);
    this.#prng = prng;
    this.#onUnexpectedError = onUnexpectedError;
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  /** Whether no loop is in the middle of an iteration. */
  get isIdle(): boolean {
    return this.#busyCount === 0;
  }

  /** Returns a process that shares the partitions and connection resets of the main workload's client `id`. */
  processOf(id: number): ClientProcess {
    return { id, clock: this.#clock };
  }

  /** Calls `work` now, and again after each random pause until `stop` is called. */
  start(meanPauseMs: number, work: () => Promise<void>): void {
    const loop = async (): Promise<void> => {
      while (!this.#isStopped) {
        this.#busyCount++;
        await work().catch(ignoreExpectedError);
        this.#busyCount--;
        await this.sleep(meanPauseMs);
      }
    };
    loop().catch(this.#onUnexpectedError);
  }

  /** Calls `work` once, outside the loops. */
  runOnce(work: () => Promise<void>): void {
    this.#busyCount++;
    work()
      .catch(ignoreExpectedError)
      .then(() => this.#busyCount--, this.#onUnexpectedError);
  }

  /** Waits for a random time. */
  sleep(meanMs: number): Promise<void> {
    return new Promise((resolve) => this.#clock.after(this.#prng.exponential(meanMs), resolve));
  }

  onStop(listener: () => void): void {
    this.#stopListeners.push(listener);
  }

  stop(): void {
    this.#isStopped = true;
    for (const listener of this.#stopListeners) listener();
  }
}

/** Faults may cause any EraftError except ERAFT_BAD_REQUEST. Rethrows all other errors. */
export function ignoreExpectedError(error: unknown): void {
  if (!EraftError.is(error) || error.code === 'ERAFT_BAD_REQUEST') throw error;
}

import { EraftError } from '../../../ts/base/errors.js';
import type { Client } from '../../../ts/client.js';
import type { HistoryRecorder } from '../../simulation/linearizability/index.js';
import {
  type CallerState,
  maxRevisionOf,
  recordFailure,
  type Store,
  type Workload,
  type WorkloadRequest,
} from '../../simulation/workload.js';

const CALLERS_PER_CLIENT = 2;
interface Caller {
  readonly id: number;
  /** The caller's client, with string keys and values. */
  readonly store: Store;
  readonly state: CallerState;
}

/**
 * Runs a workload on real clients, and records every call and result in a history for the linearizability checker. A
 * caller is a sequential loop with one call in flight at a time. Several callers share a client.
 */
export class RecordedCallers {
  readonly #callers: readonly Caller[];
  readonly #workload: Workload;
  readonly #history: HistoryRecorder;
  #completed = 0;
  /** The pending `waitForCompletions` call, which resolves when `#completed` reaches `target`. */
  #waiter: { target: number; resolve: () => void } | null = null;

  constructor(clients: readonly Client[], workload: Workload, history: HistoryRecorder) {
    this.#callers = clients.flatMap((client, i) =>
      Array.from({ length: CALLERS_PER_CLIENT }, (_, callerIndex) => ({
        // Unique and easy to read in a history: 201 is the second caller of the second client.
        id: 100 * (i + 1) + callerIndex,
        store: client.as('utf8', 'utf8'),
        // The highest revision (the store's number for a write) that the caller has seen.
        state: { revision: 0 },
      })),
    );
    this.#workload = workload;
    this.#history = history;
  }

  /** Has each caller make `callsPerCaller` sequential calls. */
  async run(callsPerCaller: number): Promise<void> {
    await Promise.all(
      this.#callers.map(async (caller) => {
        for (let i = 0; i < callsPerCaller; i++) await this.#callAndRecord(caller, this.#workload.next(caller.state));
      }),
    );
  }

  /** Resolves when `count` more calls have completed. */
  async waitForCompletions(count: number): Promise<void> {
    await new Promise<void>((resolve) => {
      this.#waiter = { target: this.#completed + count, resolve };
    });
  }

  /** Has each caller read all keys. */
  async readAll(): Promise<void> {
    await Promise.all(this.#callers.map((caller) => this.#callAndRecord(caller, this.#workload.readAll())));
  }

  async #callAndRecord({ id, store, state }: Caller, request: WorkloadRequest): Promise<void> {
    // Records only the start of the call. `request.call` makes it.
    const op = this.#history.call(id, request.input, performance.now());
    try {
      const output = await request.call(store);
      this.#history.returned(op, output, performance.now());
      state.revision = Math.max(state.revision, maxRevisionOf(output));
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      // Records whether the failed call may have taken effect.
      recordFailure(this.#history, op, request, error, performance.now());
    }
    this.#completed++;
    if (this.#waiter !== null && this.#completed >= this.#waiter.target) {
      this.#waiter.resolve();
      this.#waiter = null;
    }
  }
}

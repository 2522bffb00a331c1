// Starts and stops the nodes' processes, and reports failures that no injected fault explains.
import { EraftError } from '../../ts/base/errors.js';
import type { Prng } from '../../ts/simulation/chance.js';
import type { Trace } from '../../ts/simulation/trace.js';
import type { ClientNetwork } from './client-network.js';
import type { Cluster } from './cluster.js';
import { Excuses } from './excuses.js';
import type { Newcomers } from './members/newcomers.js';
import type { Replica } from './replica.js';

/** The typical delay before a failed process restarts. */
export const RESTART_MS = 200;

export interface ProcessesOptions {
  readonly cluster: Cluster;
  readonly clients: () => ClientNetwork;
  readonly newcomers: () => Newcomers;
  readonly chance: Prng;
  readonly trace: Trace;
  /** Queues an asynchronous task, which completes before virtual time advances. */
  readonly task: (run: () => Promise<void>) => void;
  readonly fail: (invariant: string, what: string) => void;
}

export class Processes {
  readonly excuses = new Excuses();
  /** The nodes that stay down during the liveness phase. */
  abandoned: readonly Replica[] = [];
  readonly #o: ProcessesOptions;

  constructor(options: ProcessesOptions) {
    this.#o = options;
  }

  #later(ms: number, run: () => void): void {
    const { time } = this.#o.cluster;
    time.at(time.now() + ms, run);
  }

  start(replica: Replica): void {
    const { trace, task, newcomers } = this.#o;
    if (!this.#mayStart(replica)) return;
    if (replica.isNewcomer && replica.emptied) {
      // With an empty disk it would join as a new node. Free its machine for a regular join instead.
      task(() => this.retire(replica));
      return;
    }
    trace.recordEvent(`the node on machine ${replica.place} starts`);
    task(async () => {
      if (!this.#mayStart(replica)) return;
      replica.opening = this.#open(replica);
      await newcomers().openOrWaiting(replica.opening);
    });
  }

  #mayStart(replica: Replica): boolean {
    const isUp = replica.node !== null || replica.opening !== null;
    return !isUp && !this.abandoned.includes(replica) && this.#o.cluster.replicas.includes(replica);
  }

  async #open(replica: Replica): Promise<void> {
    const { trace, clients, fail } = this.#o;
    try {
      await replica.start();
    } catch (error) {
      await this.#onUnopened(replica, error);
      return;
    } finally {
      replica.opening = null;
    }
    clients().started(replica);
    trace.recordEvent(`node ${replica.id} is up`);
    if (replica.overlooksRot) fail('RotUnnoticed', `node ${replica.id} started without detecting bit rot: ${replica.rotten}`);
  }

  async #onUnopened(replica: Replica, error: unknown): Promise<void> {
    const { trace, fail } = this.#o;
    const code = EraftError.is(error) ? error.code : '';
    trace.recordEvent(`the node on machine ${replica.place} fails to start: ${code}`);
    if (replica.rotten !== '' && code === 'ERAFT_DATA_DAMAGED') return;
    // The join was cancelled, or the node was removed before it learned that it had joined.
    if (replica.isNewcomer && (code === 'ERAFT_UNAVAILABLE' || code === 'ERAFT_DATA_MISMATCH')) {
      await this.retire(replica);
      return;
    }
    if (!this.excuses.excuse(replica, error)) {
      const told = error instanceof Error ? (error.stack ?? error.message) : String(error);
      fail('OpenFailed', `node ${replica.id}: ${told}`);
    }
    this.#later(RESTART_MS, () => this.start(replica));
  }

  /** Ends the node's process, by a power failure (`power`) or a graceful stop (`process`), and restarts it later. */
  fell(replica: Replica, how: 'power' | 'process', ms: number): void {
    if (replica.node === null) return;
    this.#o.task(async () => {
      if (how === 'process' && !this.excuses.needsCrash(replica)) await replica.stop();
      else {
        this.excuses.crashed(replica);
        replica.failStore(0, 0);
        await replica.crash();
      }
    });
    this.#later(ms, () => this.start(replica));
  }

  /** Stops the node permanently. */
  async retire(replica: Replica): Promise<void> {
    await replica.crash();
    this.#o.cluster.retire(replica);
  }

  /** Restarts a node that has failed. Reports a violation unless an injected fault explains the failure. */
  failed(replica: Replica): void {
    const { chance, fail } = this.#o;
    const wrong = this.excuses.judge(replica);
    if (wrong !== '') fail('FailedByItself', `node ${replica.id}: ${wrong}`);
    this.fell(replica, chance.chance(0.7) ? 'power' : 'process', chance.exponential(RESTART_MS));
  }
}

import { EraftError } from '../../../ts/base/errors.js';
import { toJoinResult } from '../../../ts/embed/join.js';
import type { JoinRequest, JoinResult } from '../../../ts/kv/kv-node.js';
import type { SimulationContext } from '../faults/context.js';
import type { SimulatedNode } from '../node.js';
import { sendMembershipRequest } from './admin-requests.js';

const RETRY_MS = 100;
/** Retrying cannot help if the cluster has recorded another data directory for the node, or refuses its version. */
const FINAL_ERRORS: readonly string[] = ['ERAFT_IDENTITY_MISMATCH', 'ERAFT_VERSION'];

const cancelledError = (): EraftError => new EraftError('ERAFT_UNAVAILABLE', 'the simulator cancelled the join');

/**
 * Creates simulated nodes that ask to join the running cluster, and retries each join request until it succeeds or is
 * cancelled.
 */
export class JoiningNodes {
  readonly #sim: SimulationContext;
  /** The nodes that are waiting for a join response, each with a function that aborts its join. */
  readonly #pending = new Map<SimulatedNode, (error: EraftError) => void>();
  /** Resolves the promise of the latest `untilStartedOrJoining` call. */
  #onJoinRequest = (): void => undefined;

  constructor(sim: SimulationContext) {
    this.#sim = sim;
  }

  get pendingCount(): number {
    return this.#pending.size;
  }

  /**
   * Creates a node with an empty disk, which asks to join once it is started.
   *
   * @param machineId - Selects the node's addresses. A later node can reuse them.
   */
  add(machineId: number): SimulatedNode {
    const node: SimulatedNode = this.#sim.cluster.addJoiningNode(
      (joinRequest) => this.#join(node, joinRequest),
      machineId,
    );
    return node;
  }

  /**
   * Resolves when a node's `startup` promise does, or when any node sends its join request. Awaiting `startup` alone
   * could hang: the join response arrives only if virtual time advances, and time stands still while the caller waits.
   */
  untilStartedOrJoining(startup: Promise<void>): Promise<void> {
    const joinRequested = new Promise<void>((resolve) => {
      this.#onJoinRequest = resolve;
    });
    return Promise.race([startup, joinRequested]);
  }

  /** Aborts a node's join. The cluster may or may not have added the node. */
  cancelJoin(node: SimulatedNode, reason = cancelledError()): void {
    if (this.#pending.has(node)) this.#sim.enqueueTask(() => this.#abort(node, reason));
  }

  async cancelAll(): Promise<void> {
    for (const node of [...this.#pending.keys()]) await this.#abort(node, cancelledError());
  }

  /** A node that repeats its join after a restart has its storage open, and must close it before time advances. */
  async #abort(node: SimulatedNode, reason: EraftError): Promise<void> {
    const abort = this.#pending.get(node);
    if (abort === undefined) return;
    abort(reason);
    await node.startup;
  }

  #join(node: SimulatedNode, joinRequest: JoinRequest): Promise<JoinResult> {
    return new Promise((resolve, reject) => {
      this.#pending.set(node, (error) => {
        this.#pending.delete(node);
        reject(error);
      });
      this.#requestUntilJoined(node, joinRequest, resolve);
      this.#onJoinRequest();
    });
  }

  #requestUntilJoined(node: SimulatedNode, joinRequest: JoinRequest, onJoined: (joined: JoinResult) => void): void {
    const sim = this.#sim;
    sendMembershipRequest(sim, { type: 'join', ...joinRequest }, (response) => {
      if (!this.#pending.has(node)) return;
      if (response?.kind === 'error' && FINAL_ERRORS.includes(response.error.code)) {
        this.cancelJoin(node, response.error);
        return;
      }
      // A successful join returns the member list. Retry after anything else.
      if (response?.kind !== 'members') {
        sim.schedule(RETRY_MS, () => this.#requestUntilJoined(node, joinRequest, onJoined));
        return;
      }
      // The simulator completes an enqueued task before it advances virtual time. Finishing the node's startup in a
      // task therefore keeps the run deterministic.
      sim.enqueueTask(async () => {
        if (!this.#pending.delete(node)) return;
        onJoined(toJoinResult(response.members, joinRequest));
        await node.startup;
      });
    });
  }
}

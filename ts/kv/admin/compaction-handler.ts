import { errorMessage } from '../../base/errors.js';
import {
  type Compaction,
  decodeCompactReply,
  encodeCompactReply,
  encodeCompactRequest,
} from '../../proto/compaction.js';
import { FRAME } from '../../proto/frame.js';
import type { NodeId } from '../../transport/address.js';
import type { ServiceParts } from '../features.js';
import type { PendingRequest } from '../pending-request.js';

type CompactionHandlerDeps = Pick<ServiceParts, 'cluster' | 'clock' | 'client' | 'snapshots'>;

/** Handles an operator's request to make every node compact its Raft log. */
export class CompactionHandler {
  readonly #deps: CompactionHandlerDeps;

  constructor(deps: CompactionHandlerDeps) {
    this.#deps = deps;
  }

  /** A peer or a direct client gets only this node's result. Other clients get the results of all nodes. */
  handle(pending: PendingRequest): void {
    const { cluster, clock } = this.#deps;
    const nodes = pending.mustNotForward ? [cluster.nodeId] : cluster.membership.ids;
    const timeoutMs = pending.peerTimeoutMs(clock.now());
    const results = nodes.map((id) => (id === cluster.nodeId ? this.#compactLocally() : this.#askPeer(id, timeoutMs)));
    void Promise.all(results).then((all) => pending.reply(encodeCompactReply(all, pending.group, pending.requestId)));
  }

  #compactLocally(): Compaction {
    const { nodeId: node } = this.#deps.cluster;
    try {
      return { node, state: 'started', index: this.#deps.snapshots.compact() };
    } catch (error) {
      return { node, state: 'failed', problem: errorMessage(error) };
    }
  }

  /** Never rejects. */
  async #askPeer(node: NodeId, timeoutMs: number): Promise<Compaction> {
    // A peer replies with a list that holds only its own result.
    const [result] = await this.#deps.client
      .requestFromPeer(node, encodeCompactRequest(), FRAME.compactReply, decodeCompactReply, timeoutMs)
      .catch(() => []);
    return result ?? { node, state: 'unreachable' };
  }
}

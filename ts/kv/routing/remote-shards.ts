import type { MultiRaft } from '../../multiraft/multi-raft.js';
import type { Replica } from '../../multiraft/replica.js';
import { encodeLeader } from '../../proto/connection-frames.js';
import { META_GROUP } from '../../proto/frame.js';
import type { KvContext } from '../context.js';
import type { PendingRequest } from '../pending-request.js';
import type { RequestBudget } from '../request-budget.js';
import type { Requester } from '../requester.js';
import type { Forwarder } from './forwarder.js';
import { LeaderWaitQueue } from './leader-wait-queue.js';

/**
 * Returns whether a local replica hears from no leader, while this node can reach the group's leader through a relay.
 * Raft messages are not relayed, so the replica falls behind, and requests are routed as if it did not exist.
 */
export function isCutOffFromLeader(
  multiRaft: Pick<MultiRaft, 'links' | 'shardMap'>,
  { groupId, raft }: Replica,
): boolean {
  return raft.leader === 0 && multiRaft.links.relayTo(multiRaft.shardMap.find(groupId)?.leader ?? 0) !== undefined;
}

/**
 * Routes requests for Raft groups (shards) that have no usable replica on this node. It forwards them to a node with a
 * replica, or queues them until such a node is reachable. In its methods, `frame` is the encoded request, and `pending`
 * tracks the request until it has a response.
 */
export class RemoteShardRouter {
  readonly #context: KvContext;
  readonly #forwarder: Forwarder;
  readonly #budget: RequestBudget;
  readonly #addressOf: (node: number) => string;
  readonly #queues = new Map<number, LeaderWaitQueue>();
  /** For each requester (client connection) and group, the node id last sent by `#sendLeaderHint`. */
  readonly #sentHints = new WeakMap<Requester, Map<number, number>>();

  /**
   * @param budget - The node-wide limit on the number and bytes of requests that wait for a leader.
   * @param addressOf - Returns a node's client address, or an empty string if it is unknown.
   */
  constructor(context: KvContext, forwarder: Forwarder, budget: RequestBudget, addressOf: (node: number) => string) {
    this.#context = context;
    this.#forwarder = forwarder;
    this.#budget = budget;
    this.#addressOf = addressOf;
  }

  /**
   * Forwards or queues a request. A watch (a request that waits for changes to keys) is never queued. If it cannot be
   * forwarded, it is rejected, so that the client tries another node.
   */
  route(frame: Uint8Array, pending: PendingRequest): void {
    if (pending.isWatch) {
      if (!this.#tryForward(frame, pending)) this.#context.rejectNotLeader(pending);
      return;
    }
    const queue = this.#queues.get(pending.group) ?? new LeaderWaitQueue(this.#context, this.#budget);
    if (queue.isEmpty && this.#tryForward(frame, pending)) return; // never overtake queued requests
    this.#queues.set(pending.group, queue);
    queue.enqueue(frame, pending);
  }

  /**
   * Retries the queued requests of groups that have become reachable. Called on each Raft tick.
   *
   * @param reroute - Routes a request again. A request that still cannot be forwarded returns to the queue through
   *   `route`.
   */
  retryWaiting(reroute: (frame: Uint8Array, pending: PendingRequest) => void): void {
    for (const [group, queue] of [...this.#queues]) {
      // Drop the requests that have timed out, whose client has disconnected, or whose shard has split.
      queue.sweep();
      if (this.#reachableNodeOf(group) !== 0) queue.release(reroute);
      if (queue.isEmpty) this.#queues.delete(group);
    }
  }

  /** Returns false if no node can take the request now. The caller must then queue or reject it. */
  #tryForward(frame: Uint8Array, pending: PendingRequest): boolean {
    const target = this.#reachableNodeOf(pending.group);
    if (target === 0 || !this.#forwarder.forward(frame, pending, target)) return false;
    // Clients learn the meta group's leader, together with the cluster's endpoints, from `LeaderHints`.
    if (pending.group !== META_GROUP) this.#sendLeaderHint(pending, target);
    return true;
  }

  /**
   * Sends the client a *leader hint*: the address of `target`, so that it can connect to that node directly. `target`
   * may be a follower if the leader is unreachable. The hint is not repeated until the target changes.
   */
  #sendLeaderHint({ requester, group }: PendingRequest, target: number): void {
    const hints = this.#sentHints.get(requester) ?? new Map<number, number>();
    const address = this.#addressOf(target);
    if (hints.get(group) === target || address === '' || !requester.alive) return;
    this.#sentHints.set(requester, hints.set(group, target));
    requester.reply(encodeLeader({ id: target, address }, /* endpoints: none */ '', group));
  }

  /**
   * Returns the group's leader if it is reachable, directly or through a relay, and otherwise any connected node with
   * a replica. Returns zero if there is none.
   */
  #reachableNodeOf(group: number): number {
    const { multiRaft, network } = this.#context;
    const { leader = 0, nodes = [] } = multiRaft.shardMap.find(group) ?? {};
    if (multiRaft.links.relayTo(leader) !== undefined) return leader;
    return [leader, ...nodes].find((node) => network.connected(node)) ?? 0;
  }
}

import type { Replica } from '../../multiraft/replica.js';
import { replicaOnNode } from '../../multiraft/shards/shard-members.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { KvContext } from '../context.js';
import type { PendingRequest } from '../pending-request.js';
import type { Shard } from '../shard.js';
import type { Forwarder } from './forwarder.js';
import { PeerRequester } from './peer-requesters.js';

/**
 * Brings a request to the leader of a group that has a local replica.
 *
 * SAFETY: requests that were forwarded to a replica that is no longer the leader.
 * Claim:   a request is never forwarded in a cycle.
 * Why:     a forwarded request is rejected instead of forwarded again, with two exceptions. First, a replica that
 *          transferred its leadership in the previous term forwards it to the current leader, so each such hop leads to
 *          a later term. Second, a request that came from a node without a replica may take one extra hop.
 * Tested:  test/kv/leadership-transfer.test.ts
 */
export class LeaderDispatcher {
  readonly #context: KvContext;
  readonly #forwarder: Forwarder;

  constructor(context: KvContext, forwarder: Forwarder) {
    this.#context = context;
    this.#forwarder = forwarder;
  }

  /**
   * Calls `handleLocally` if this replica is the leader, and forwards the request if the leader is reachable.
   * Otherwise, and during a leadership transfer, the request is queued. `isLeaderOnly` marks a request whose sender
   * expects this node to be the leader, such as a forwarded one. It is rejected instead of forwarded, with the two
   * exceptions in the class comment.
   */
  dispatch(
    frame: Uint8Array,
    pending: PendingRequest,
    { replica, leaderWaitQueue, leaderHints }: Shard,
    handleLocally: () => void,
  ): void {
    const { raft } = replica;
    const isLeaderOnly = pending.isLeaderOnly;
    const mustQueue = !isLeaderOnly && !leaderWaitQueue.isEmpty; // never overtake queued requests
    // Replica id 0 means none: `transferee` is 0 unless a leadership transfer is in progress, and `leader` is 0 if
    // unknown.
    if (mustQueue || raft.transferee !== 0) leaderWaitQueue.enqueue(frame, pending);
    // A diverged leader serves nothing. The request waits for the follower that is about to take over.
    else if (raft.role === 'leader' && replica.isDiverged) leaderWaitQueue.enqueue(frame, pending);
    else if (raft.role === 'leader') handleLocally();
    else if (isLeaderOnly && !this.#transferredToReachableSuccessor(replica) && !isFromNonMember(replica, pending))
      this.#context.rejectNotLeader(pending);
    else if (raft.leader !== 0 && this.#forwarder.forward(frame, pending, nodeOf(raft.leader))) {
      // Send the client the leader's address, so that it can avoid the extra hop.
      if (!isLeaderOnly) leaderHints.sendHintOnce(pending.requester);
    } else leaderWaitQueue.enqueue(frame, pending);
  }

  /**
   * Returns whether this replica transferred its leadership in the previous term, and its successor is reachable. The
   * successor is the current leader if one is known, and otherwise the target of that transfer.
   */
  #transferredToReachableSuccessor({ raft }: Replica): boolean {
    return raft.transferredLastTerm && this.#context.network.connected(nodeOf(raft.leader || raft.lastTransferee));
  }
}

/**
 * Returns whether the request was forwarded by a node that has no replica of the group, and so may not know the leader.
 */
function isFromNonMember({ conf }: Replica, { requester }: PendingRequest): boolean {
  // `sink.node` is the forwarding node. `replicaOnNode` returns 0 if the Raft configuration has no replica there.
  return requester instanceof PeerRequester && replicaOnNode(conf, requester.sink.node) === 0;
}

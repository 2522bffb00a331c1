import type { RaftDriver } from '../../host/group.js';
import { replicaOnNode } from '../../host/shards/shard-members.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { KvContext } from '../context.js';
import type { Pending } from '../pending.js';
import type { Shard } from '../shard.js';
import type { Forwards } from './forwards.js';
import { PeerRequester } from './peer-requesters.js';

// SAFETY: requests that were forwarded to a replica that is no longer the leader.
// Claim:   a request is never forwarded in a cycle.
// Why:     such a request is normally rejected. There are two exceptions. A replica that transferred its leadership in
//          the previous term forwards it to the leader of the current term, so each further hop is in a later term. A
//          request from a node without a replica is forwarded once more, by a node that has one.
// Tested:  test/kv/hand-over.test.ts
/** Brings a request to the leader of a group that has a local replica. */
export class ToLeader {
  readonly #context: KvContext;
  readonly #forwards: Forwards;

  constructor(context: KvContext, forwards: Forwards) {
    this.#context = context;
    this.#forwards = forwards;
  }

  /**
   * Handles the request locally if this replica leads, and forwards it if the leader is reachable. Otherwise, and
   * during a leadership transfer, the request is queued.
   */
  pass(frame: Uint8Array, pending: Pending, { group, waiting, hints }: Shard, here: () => void): void {
    const { raft } = group;
    const foreign = pending.isForeign;
    const waits = !foreign && !waiting.isEmpty; // never overtake queued requests
    if (waits || raft.successor !== 0) waiting.take(frame, pending);
    else if (raft.role === 'leader') here();
    else if (foreign && !this.#reachesHeir(group) && !isOfStranger(group, pending)) this.#context.notLeader(pending);
    else if (raft.leader !== 0 && this.#forwards.take(frame, pending, nodeOf(raft.leader))) {
      if (!foreign) hints.tell(pending.from);
    } else waiting.take(frame, pending);
  }

  /**
   * Returns whether this replica has transferred leadership to a reachable node. If not, the sender should try another
   * node instead of waiting here.
   */
  #reachesHeir({ raft }: RaftDriver<Pending>): boolean {
    return raft.hasHandedOver && this.#context.network.connected(nodeOf(raft.leader || raft.heir));
  }
}

/**
 * Returns whether the request was forwarded by a node that has no replica of the group, and so may not know the leader.
 */
function isOfStranger({ conf }: RaftDriver<Pending>, { from }: Pending): boolean {
  return from instanceof PeerRequester && replicaOnNode(conf, from.reader.node) === 0;
}

import type { ErrorCode } from '../base/errors.js';
import { type FeatureLevel, whyTooOld } from '../base/feature-level.js';
import type { PeerHello, Uid } from '../proto/peer-hello.js';
import type { ReplicaId } from '../raft/messages.js';
import type { Refusal } from './trouble.js';

/** The local state against which a peer's hello is validated. */
export interface OwnView {
  readonly founders: string;
  /** Empty if the cluster id is not known yet. */
  readonly cluster: string;
  readonly replica: ReplicaId;
  readonly uid: Uid;
  /** The highest id that any member is known to have had. */
  readonly newestId: ReplicaId;
  /**
   * The required feature level: on the leader, that at the end of the log that it replicates; otherwise the committed
   * one.
   */
  readonly level: FeatureLevel;
  /** Returns a member's directory id, null if that is not known yet, or undefined if `id` is not a member. */
  memberUid(id: ReplicaId): Uid | null | undefined;
}

/**
 * Validates a peer's hello. Returns null to accept the peer, or the reason to refuse it.
 *
 * A node whose directory id contradicts the membership is refused. Its disk is not the one that voted and acknowledged
 * under that node id, so none of its messages may count (see ts/host/members/membership.ts).
 *
 * Hellos are unauthenticated, so the reason that is sent back never reveals a cluster id or a directory id.
 *
 * @param dialled - The id of the node that this node dialled, or null for an incoming connection.
 */
export function judgeHello(own: OwnView, theirs: PeerHello, dialled: ReplicaId | null): Refusal | null {
  const { node } = theirs;
  const stranger = judgeCluster(own, theirs);
  if (stranger !== null) return stranger;
  if (node === own.replica) {
    const isItself = theirs.uid === own.uid;
    if (isItself && dialled !== null && dialled !== node)
      return no('ERAFT_CONFIG', `the address of node ${dialled} leads back to this node (${node})`);
    const who = isItself ? 'this node has connected to itself' : 'another node has the same id';
    return no('ERAFT_CONFIG', `${who} (${node}): check the peer addresses and ids`);
  }
  if (dialled !== null && node !== dialled) {
    const why = `the address of node ${dialled} leads to node ${node}`;
    return no('ERAFT_CONFIG', why);
  }
  if (theirs.to !== own.replica) {
    const why = `node ${node} dialled node ${theirs.to} but reached node ${own.replica}`;
    return no(
      'ERAFT_CONFIG',
      why,
      `node ${own.replica} now runs at that address. If addresses have changed, update --peers on all nodes. Only if node ${theirs.to} is permanently lost, run: eraft node replace ${theirs.to} ${own.replica}`,
    );
  }
  return judgeUids(own, theirs) ?? judgeVersion(own, theirs);
}

/**
 * Compares the bootstrap ids, and the cluster ids if both sides know one. A node that has applied no entry yet has
 * none.
 */
function judgeCluster(own: OwnView, { node, bootstrapId, cluster }: PeerHello): Refusal | null {
  const told = 'this node belongs to a different cluster';
  if (bootstrapId !== own.founders) {
    const why = `node ${node} belongs to a cluster with a different name, initial members, source backup or state machine type`;
    return no('ERAFT_WRONG_CLUSTER', why, told);
  }
  if (cluster === own.cluster || cluster === '' || own.cluster === '') return null;
  return no('ERAFT_WRONG_CLUSTER', `node ${node} belongs to cluster ${cluster}, not ${own.cluster}`, told);
}

function judgeUids(own: OwnView, { node, uid, knownUid }: PeerHello): Refusal | null {
  const known = own.memberUid(node);
  const code = 'ERAFT_REPLICA_UNKNOWN';
  // Check this first: a wiped node knows no members, and must not tell them that they were removed.
  if (knownUid !== null && knownUid !== own.uid) {
    const why = `node ${own.replica} has directory id ${own.uid}, but node ${node} expects ${knownUid}: ${EXCHANGED}`;
    const told = `node ${own.replica} has a different data directory than node ${node} expects`;
    return no(code, why, told, own.replica);
  }
  // A node that joined while this one was down is missing from the local configuration, but knows this node's directory
  // id.
  const isNewer = node > own.newestId && knownUid === own.uid;
  if (known === undefined && !isNewer) {
    const why = `node ${node} is not a member of this cluster`;
    return no(code, why, `${why}: it was removed, or has never joined`);
  }
  if (known !== undefined && known !== null && known !== uid) {
    const why = `node ${node} has directory id ${uid}, but the cluster expects ${known}: ${EXCHANGED}`;
    return no(code, why, `the cluster expects a different data directory for node ${node}: ${EXCHANGED}`, node);
  }
  return null;
}

function judgeVersion({ level }: OwnView, theirs: PeerHello): Refusal | null {
  const why = whyTooOld(level, theirs);
  return why === '' ? null : no('ERAFT_VERSION', `replica ${theirs.node}: ${why}`);
}

const EXCHANGED = 'its data directory was wiped or replaced';

function no(code: ErrorCode, why: string, told = why, about = 0): Refusal {
  return { code, subjectNode: about, reason: why, told };
}

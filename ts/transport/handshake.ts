// Decides whether to accept a connection from another node. Each side first sends a hello. A known node id with a new
// directory id means that the node has lost its data.
import type { ErrorCode } from '../base/errors.js';
import { checkBuildNotTooOld, type FeatureLevel } from '../base/feature-level.js';
import type { DirectoryId, PeerHello } from '../proto/peer-hello.js';
import type { NodeId } from './address.js';
import type { Refusal } from './peer-error.js';

/** The local state against which a peer's hello is validated. */
export interface LocalIdentity {
  readonly bootstrapId: string;
  /** The random id that the cluster commits after its first election. Undefined until this node knows it. */
  readonly clusterId: string | undefined;
  readonly nodeId: NodeId;
  readonly directoryId: DirectoryId;
  /** The highest node id that any member is known to have had. */
  readonly highestNodeId: NodeId;
  /**
   * The feature level that a peer must support. A leader uses the latest level in its log, even if uncommitted. Other
   * nodes use the committed level.
   */
  readonly level: FeatureLevel;
  /** Returns a member's directory id, null if that is not known yet, or undefined if `id` is not a member. */
  memberDirectoryId(id: NodeId): DirectoryId | null | undefined;
}

/**
 * Validates a peer's hello. Returns null to accept the peer, or the reason to refuse it.
 *
 * A node whose directory id contradicts the membership is refused. Its disk is not the one that voted and acknowledged
 * under that node id, so none of its messages may count (see ts/multiraft/membership/membership.ts).
 *
 * Hellos are unauthenticated, so the reason that is sent back never reveals a cluster id or a directory id.
 *
 * @param dialledId - The id of the node that this node dialled, or null for an incoming connection.
 */
export function validateHello(local: LocalIdentity, hello: PeerHello, dialledId: NodeId | null): Refusal | null {
  return (
    checkCluster(local, hello) ??
    checkNodeIds(local, hello, dialledId) ??
    checkDirectoryIds(local, hello) ??
    checkVersion(local, hello)
  );
}

/**
 * Compares the bootstrap ids. Also compares the cluster ids (`cluster` in the hello) if both sides have one; a node
 * learns its cluster id from the log.
 */
function checkCluster(local: LocalIdentity, { node, bootstrapId, cluster }: PeerHello): Refusal | null {
  const publicReason = 'this node belongs to a different cluster';
  if (bootstrapId !== local.bootstrapId) {
    const reason = `node ${node} belongs to a cluster with a different name, initial members, source backup or state machine type`;
    return refusal('ERAFT_WRONG_CLUSTER', reason, publicReason);
  }
  if (cluster === local.clusterId || cluster === undefined || local.clusterId === undefined) return null;
  return refusal(
    'ERAFT_WRONG_CLUSTER',
    `node ${node} belongs to cluster ${cluster}, not ${local.clusterId}`,
    publicReason,
  );
}

/** Checks that the two sides are different nodes, and that each is the node that the other expects. */
function checkNodeIds(local: LocalIdentity, hello: PeerHello, dialledId: NodeId | null): Refusal | null {
  const { node } = hello;
  const isItself = node === local.nodeId && hello.directoryId === local.directoryId;
  // A node that has taken over the address of a lost member dials itself. On the accepting side, this case is left to
  // the check of `hello.to` below, whose message advises replacing the lost member.
  const hasDialledOwnAddress = isItself && dialledId === null && hello.to !== node;
  if (node === local.nodeId && !hasDialledOwnAddress) {
    if (isItself && dialledId !== null && dialledId !== node)
      return refusal('ERAFT_CONFIG', `the address of node ${dialledId} leads back to this node (${node})`);
    const problem = isItself ? 'this node has connected to itself' : 'another node has the same id';
    return refusal('ERAFT_CONFIG', `${problem} (${node}): check the peer addresses and ids`);
  }
  if (dialledId !== null && node !== dialledId) {
    const reason = `the address of node ${dialledId} leads to node ${node}`;
    return refusal('ERAFT_CONFIG', reason);
  }
  // `hello.to` is the id of the node that the peer expects to be talking to.
  if (hello.to !== local.nodeId) {
    const reason = `node ${node} dialled node ${hello.to} but reached node ${local.nodeId}`;
    return refusal(
      'ERAFT_CONFIG',
      reason,
      `node ${local.nodeId} now runs at that address. If addresses have changed, update --peers on all nodes. Only if node ${hello.to} is permanently lost, run: eraft node replace ${hello.to} ${local.nodeId}`,
    );
  }
  return null;
}

function checkDirectoryIds(local: LocalIdentity, { node, directoryId, knownDirectoryId }: PeerHello): Refusal | null {
  const recordedDirectoryId = local.memberDirectoryId(node);
  const code = 'ERAFT_IDENTITY_MISMATCH';
  // Check `knownDirectoryId` first: if this node was wiped, it knows no members, so the next check would wrongly tell
  // its peers that they were removed.
  if (knownDirectoryId !== null && knownDirectoryId !== local.directoryId) {
    const reason = `node ${local.nodeId} has directory id ${local.directoryId}, but node ${node} expects ${knownDirectoryId}: ${DIRECTORY_REPLACED}`;
    const publicReason = `node ${local.nodeId} has a different data directory than node ${node} expects`;
    return refusal(code, reason, publicReason, local.nodeId);
  }
  // A peer that joined while this node was down is missing from the local configuration. Such a peer has a higher id
  // than all known members, and knows this node's directory id.
  const joinedRecently = node > local.highestNodeId && knownDirectoryId === local.directoryId;
  if (recordedDirectoryId === undefined && !joinedRecently) {
    const reason = `node ${node} is not a member of this cluster`;
    return refusal(code, reason, `${reason}: it was removed, or has never joined`);
  }
  if (recordedDirectoryId !== undefined && recordedDirectoryId !== null && recordedDirectoryId !== directoryId) {
    const reason = `node ${node} has directory id ${directoryId}, but the cluster expects ${recordedDirectoryId}: ${DIRECTORY_REPLACED}`;
    return refusal(
      code,
      reason,
      `the cluster expects a different data directory for node ${node}: ${DIRECTORY_REPLACED}`,
      node,
    );
  }
  return null;
}

function checkVersion({ level }: LocalIdentity, hello: PeerHello): Refusal | null {
  const reason = checkBuildNotTooOld(level, hello);
  return reason === undefined ? null : refusal('ERAFT_VERSION', `node ${hello.node}: ${reason}`);
}

const DIRECTORY_REPLACED = 'its data directory was wiped or replaced';

/**
 * Builds a refusal. `reason` is for the local operator, and `publicReason` is sent to the peer. `subjectNode` is the
 * node whose directory id is wrong, if that is the cause.
 */
function refusal(code: ErrorCode, reason: string, publicReason = reason, subjectNode?: NodeId): Refusal {
  return { code, subjectNode, reason, publicReason };
}

import { createHash } from 'node:crypto';
import type { ClusterKind } from '../proto/members.js';
import type { NodeId } from '../transport/address.js';

/**
 * The first 16 hex digits of the bootstrap id (see `computeBootstrapId`) of a cluster that runs a custom state machine
 * instead of the key-value store. The prefix lets a node derive the cluster kind from any data directory or peer
 * handshake. The text is persisted, so it must not change.
 */
const STATE_MACHINE_PREFIX = Buffer.from('machine:').toString('hex');

/** Descriptions of the cluster kinds, for error messages. */
export const CLUSTER_KIND_NAMES: Readonly<Record<ClusterKind, string>> = {
  store: 'a key-value store (Store.open, eraft serve)',
  stateMachine: 'a custom state machine (ReplicatedStateMachine.open)',
};

export function clusterKindOf(bootstrapId: string): ClusterKind {
  return bootstrapId.startsWith(STATE_MACHINE_PREFIX) ? 'stateMachine' : 'store';
}

/**
 * Returns the bootstrap id, which has 32 hex digits. They are a hash of the cluster name and the node ids of the
 * initial cluster. For a custom state machine, only the last 16 are, and follow `STATE_MACHINE_PREFIX`. Only nodes
 * with the same bootstrap id can form a cluster.
 *
 * Addresses are not hashed, because they may change. Two clusters with the same name and node ids are distinguished
 * later, by the random ids of their data directories.
 */
export function computeBootstrapId(name: string, ids: readonly NodeId[], kind: ClusterKind = 'store'): string {
  const members = [...ids].sort((a, b) => a - b).join(',');
  const hash = createHash('sha256').update(`eraft cluster\n${name}\n${members}`).digest('hex');
  return (kind === 'stateMachine' ? STATE_MACHINE_PREFIX + hash : hash).slice(0, 32);
}

import { createHash } from 'node:crypto';
import type { ClusterKind } from '../proto/members.js';
import type { ReplicaId } from '../raft/messages.js';

/** The first half of the founders of an engine. So every folder, and every hello, tells its kind. */
const ENGINE = Buffer.from('machine:').toString('hex');

/** For messages. */
export const KIND_NAMES: Readonly<Record<ClusterKind, string>> = {
  store: 'a key-value store (Store.open, eraft serve)',
  engine: "a program's own state machine (Replica.open)",
};

export function kindOf(founders: string): ClusterKind {
  return founders.startsWith(ENGINE) ? 'engine' : 'store';
}

/**
 * Who may begin a cluster together: 32 hex digits of a hash of its name and its first members' ids. Not of their addresses:
 * those may change, and a replica that finds itself among strangers with the same ids is told by its uid.
 */
export function foundersOf(name: string, ids: readonly ReplicaId[], kind: ClusterKind = 'store'): string {
  const members = [...ids].sort((a, b) => a - b).join(',');
  const hash = createHash('sha256').update(`eraft cluster\n${name}\n${members}`).digest('hex');
  return (kind === 'engine' ? ENGINE + hash : hash).slice(0, 32);
}

import type { RaftDriver } from '../../host/group.js';
import type { KvContext } from '../context.js';
import type { Gauge, Pending } from '../pending.js';
import type { Writes } from '../writes.js';
import type { Claims } from './claims.js';

/** The dependencies that a shard's coordinator and participant share. */
export interface LoanParts {
  readonly context: KvContext;
  readonly group: RaftDriver<Pending>;
  readonly writes: Writes;
  readonly claims: Claims;
  /** The node-wide budget for requests that wait for locks. */
  readonly gauge: Gauge;
}

/** Returns whether the replica leads in `term` and may append to its log. */
export function proposesIn({ raft, isStopped }: RaftDriver<Pending>, term = raft.term): boolean {
  return raft.role === 'leader' && raft.term === term && raft.successor === 0 && !isStopped;
}

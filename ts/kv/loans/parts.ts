import type { Group } from '../../host/group.js';
import type { KvContext } from '../context.js';
import type { Gauge, Pending } from '../pending.js';
import type { Writes } from '../writes.js';
import type { Claims } from './claims.js';

/** What both sides of one group work with. */
export interface LoanParts {
  readonly context: KvContext;
  readonly group: Group<Pending>;
  readonly writes: Writes;
  readonly claims: Claims;
  /** Of requests that wait for keys, in all groups. */
  readonly gauge: Gauge;
}

/** May it add to its log, and in this term? */
export function proposesIn({ node, isStopped }: Group<Pending>, term = node.term): boolean {
  return node.role === 'leader' && node.term === term && node.successor === 0 && !isStopped;
}

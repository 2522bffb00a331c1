// Computes which failures a Raft group survives. The doctor reports the result, and administrative requests that would
// make it worse need confirmation.
import { formatCount } from './format.js';

/** The node of one voter. A node without a label (absent or '') is a machine or a zone of its own. */
export interface VoterLocation {
  readonly isUp: boolean;
  readonly machine?: string | undefined;
  readonly zone?: string | undefined;
}

export interface FaultTolerance {
  /** How many more nodes may fail. Negative if the group has no quorum. */
  readonly nodes: number;
  /** Whether a quorum remains after the loss of any one machine. */
  readonly machine: boolean;
  /** Whether a quorum remains after the loss of any one zone. */
  readonly zone: boolean;
}

export function faultToleranceOf(voters: readonly VoterLocation[]): FaultTolerance {
  const up = voters.filter(({ isUp }) => isUp);
  const nodes = up.length - (Math.floor(voters.length / 2) + 1);
  const survivesLossOf = (label: 'machine' | 'zone'): boolean =>
    up.every((voter) => (voter[label] ? up.filter((other) => other[label] === voter[label]).length : 1) <= nodes);
  const machine = nodes > 0 && survivesLossOf('machine');
  return { nodes, machine, zone: machine && survivesLossOf('zone') };
}

/** Returns what a group would lose, as the predicate of a sentence, or undefined if `after` is at least as good. */
export function describeToleranceLoss(before: FaultTolerance, after: FaultTolerance): string | undefined {
  if (after.nodes < 0) return before.nodes < 0 ? undefined : 'would have no quorum among its running nodes';
  if (after.nodes < before.nodes)
    return `would survive ${formatCount(after.nodes, 'node failure')} instead of ${before.nodes}`;
  const label = (['machine', 'zone'] as const).find((name) => before[name] && !after[name]);
  return label && `would no longer survive the loss of a ${label}`;
}

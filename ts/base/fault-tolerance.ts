// Computes which failures a Raft group survives. The doctor reports the result, and administrative requests that would
// make it worse need confirmation.
import { EraftError } from './errors.js';
import { formatCount, formatIdList } from './format.js';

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

/**
 * Returns the error for a change that would reduce fault tolerance. Force cannot make up for a missing quorum, so that
 * case has another code.
 *
 * @param down - The unreachable nodes among the voters after the change.
 */
export function toleranceLossError(loss: string, after: FaultTolerance, down: readonly number[]): EraftError {
  const nodes = formatIdList('node', down);
  const verb = down.length === 1 ? 'is' : 'are';
  const advice = `Start ${nodes}. If a node is permanently lost, remove that one first: eraft node remove ${down[0]}`;
  const message = down.length === 0 ? loss : `${loss}, while ${nodes} ${verb} unreachable. ${advice}`;
  return new EraftError(after.nodes < 0 ? 'ERAFT_BAD_REQUEST' : 'ERAFT_NEEDS_FORCE', message);
}

// Operator-assigned labels that describe a node's location. Placement spreads a shard's replicas, and the voters of the
// meta group, over machines first, and then over zones.
import { EraftError } from './errors.js';

export type Labels = Readonly<Record<string, string>>;

/** A node's location, and whether it may vote. Each value is 1 to 64 letters, digits or `. _ - : /`. */
export type NodeLabels = {
  /** The machine that the node runs on. A shard's replicas are spread over machines first. Default: none. */
  readonly machine?: string;
  /** The node's zone, such as a rack or a data center. Replicas are spread over zones second. Default: none. */
  readonly zone?: string;
  /**
   * `'never'` keeps a joined node a learner, on which no quorum depends. It holds no shards once the store is split. Use
   * it for a process that may stop at any time. Default: the node may vote.
   */
  readonly vote?: 'never';
};

const LABEL_NAMES = ['machine', 'zone', 'vote'];
const LABEL_VALUE_PATTERN = /^[\w.:/-]{1,64}$/;

/**
 * Returns a description of the first invalid label, or undefined if all are valid. The description completes a sentence
 * that starts with the option's name, such as "the labels option ...".
 */
export function validateLabels(labels: Labels): string | undefined {
  for (const [name, value] of Object.entries(labels)) {
    if (!LABEL_NAMES.includes(name))
      return `has the unknown label ${JSON.stringify(name)}; the valid labels are ${LABEL_NAMES.join(', ')}`;
    if (name === 'vote' && value !== 'never') return `sets vote to ${JSON.stringify(value)}; its only value is never`;
    if (typeof value !== 'string' || !LABEL_VALUE_PATTERN.test(value))
      return `sets ${name} to ${JSON.stringify(value)}; a value must be 1 to 64 letters, digits or . _ - : /`;
  }
  return undefined;
}

/** @throws {@link EraftError} `ERAFT_CONFIG` if a label is invalid. */
export function assertValidLabels(labels: Labels): void {
  const problem = validateLabels(labels);
  if (problem !== undefined) throw new EraftError('ERAFT_CONFIG', `the labels option ${problem}`);
}

/** Returns false if the operator has excluded the node from all quorums. */
export function mayVote(labels: Labels): boolean {
  return labels.vote !== 'never';
}

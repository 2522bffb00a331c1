// Operator-assigned labels that describe a node's location. Placement spreads a shard's replicas over machines first,
// and then over zones.
import { EraftError } from './errors.js';

export type Labels = Readonly<Record<string, string>>;

/** A node's location. Each value is 1 to 64 letters, digits or `. _ - : /`. */
export type NodeLabels = {
  /** The machine that the node runs on. A shard's replicas are spread over machines first. Default: none. */
  readonly machine?: string;
  /** The node's zone, such as a rack or a data center. Replicas are spread over zones second. Default: none. */
  readonly zone?: string;
};

const LABEL_NAMES = ['machine', 'zone'];
const LABEL_VALUE_PATTERN = /^[\w.:/-]{1,64}$/;

/**
 * Returns a description of the first invalid label, or undefined if all are valid. The description completes a sentence
 * that starts with the option's name, such as "the labels option ...".
 */
export function validateLabels(labels: Labels): string | undefined {
  for (const [name, value] of Object.entries(labels)) {
    if (!LABEL_NAMES.includes(name))
      return `has the unknown label ${JSON.stringify(name)}; the valid labels are ${LABEL_NAMES.join(' and ')}`;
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

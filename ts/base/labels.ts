// Operator-assigned labels that describe a node's location. Placement spreads a shard's replicas over machines first,
// and then over zones.
import { EraftError } from './errors.js';

export type Labels = Readonly<Record<string, string>>;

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

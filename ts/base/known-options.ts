// Rejects unknown options and suggests the likely name, because a misspelled option would otherwise go unnoticed.
import { EraftError } from './errors.js';
import { nearest } from './nearest.js';

/** The valid option names of each section (a nested options object). The section '' is the top level. */
export type OptionNames = Readonly<Record<string, readonly string[]>>;

/**
 * Asserts that `options` has only the names that are valid in `section`.
 *
 * @param apiName - The function that takes the options, such as `Store.open`. Used in the error message.
 * @param section - A key of `names`.
 * @throws {@link EraftError} `ERAFT_CONFIG` for an unknown option.
 */
export function demandKnownOptions(who: string, given: object | undefined, place: string, names: OptionNames): void {
  const known = names[place] ?? [];
  for (const name of Object.keys(given ?? {})) {
    if (known.includes(name)) continue;
    const where = place === '' ? who : `${who} in ${place}`;
    throw new EraftError('ERAFT_CONFIG', `unknown option '${name}' for ${where}. ${advice(name, place, names)}`);
  }
}

function advice(name: string, place: string, names: OptionNames): string {
  const elsewhere = Object.keys(names).find((each) => each !== place && names[each]?.includes(name));
  if (elsewhere !== undefined) return `Write it as ${written(name, elsewhere)}`;
  const close = nearest(name, names[place] ?? []);
  if (close !== undefined) return `Did you mean '${close}'?`;
  for (const [other, candidates] of Object.entries(names)) {
    const there = nearest(name, candidates);
    if (there !== undefined) return `Did you mean ${written(there, other)}?`;
  }
  return `Known options: ${(names[place] ?? []).join(', ')}`;
}

function written(name: string, place: string): string {
  return place === '' ? `{ ${name}: … }` : `{ ${place}: { ${name}: … } }`;
}

/** @throws {@link EraftError} `ERAFT_CONFIG` with `message` if `condition` is false. */
export function demandSetting(condition: boolean, message: string): asserts condition {
  if (!condition) throw new EraftError('ERAFT_CONFIG', message);
}

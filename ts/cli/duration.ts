// Parses the durations in command-line arguments.

import { formatDuration } from '../base/format.js';
import { invalidValue } from './exit.js';

const UNIT_MS: Readonly<Record<string, number>> = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** Converts the argument `name`, such as `90s`, to milliseconds. `advice` is shown if it is invalid. */
export function parseDuration(name: string, text: string, advice: string, minMs = 1): number {
  const [, count, unit = ''] = /^(\d+)(ms|[smhd])$/.exec(text) ?? [];
  const ms = Number(count) * (UNIT_MS[unit] ?? 0); // NaN if the text does not match
  if (Number.isSafeInteger(ms) && ms >= minMs) return ms;
  const reason =
    ms < minMs
      ? `it must be at least ${formatDuration(minMs)}`
      : 'it must be an integer with one of the units ms, s, m, h and d';
  throw invalidValue(name, text, reason, advice);
}

// Parses the time of `eraft restore --at`.
import { invalidValue } from '../../cli/exit.js';

const TIMESTAMP = /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d)(?::(\d\d)(?:[.,](\d+))?)? ?(Z|[+-]\d\d(?::?\d\d)?)?$/i;

/**
 * Converts an ISO 8601 time to Unix milliseconds, rounding down. The zone is required, because the machines that
 * restore one cluster may be in different ones.
 *
 * @throws UsageError
 */
export function parseTime(flag: string, text: string): number {
  const invalid = (reason: string) =>
    invalidValue(flag, text, reason, 'write it like 2026-03-14T09:30:00Z or 2026-03-14T10:30:00+01:00');
  const [, date, minute, second = '00', fraction = '', zone] = TIMESTAMP.exec(text) ?? [];
  if (date === undefined) throw invalid('it must be a date with a time and a time zone');
  if (zone === undefined) throw invalid('it has no time zone, so it is ambiguous');
  const local = `${date}T${minute}:${second}.${fraction.padEnd(3, '0').slice(0, 3)}`;
  const offset = zone.length === 1 ? 'Z' : `${zone.slice(0, 3)}:${zone.length === 3 ? '00' : zone.slice(-2)}`;
  const timeMs = Date.parse(local + offset);
  // Date.parse accepts February 30, and returns a day in March.
  if (Number.isNaN(timeMs) || new Date(`${local}Z`).toISOString() !== `${local}Z`)
    throw invalid('there is no such time');
  return timeMs;
}

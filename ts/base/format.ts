// Human-readable formatting of numbers. The web console uses this file too, so it must not depend on Node.js.

export function formatBytes(bytes: number | undefined): string {
  if (bytes === undefined) return '-';
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = bytes < 1 ? 0 : Math.min(units.length - 1, Math.floor(Math.log2(bytes) / 10));
  const value = bytes / 1024 ** power;
  return `${power === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${units[power]}`;
}

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;

export function formatDuration(ms: number): string {
  if (ms < 10) return `${Number(ms.toPrecision(2))} ms`;
  if (ms < 1_000) return `${Math.round(ms)} ms`;
  if (ms < 100_000) return `${Number((ms / 1_000).toPrecision(2))} s`;
  if (ms < 2 * HOUR_MS) return `${Math.round(ms / MINUTE_MS)} min`;
  return ms < 2 * DAY_MS ? `${Math.round(ms / HOUR_MS)} hours` : `${Math.round(ms / DAY_MS)} days`;
}

/** Formats a count with its noun: "1 shard", "1,200 shards". */
export function formatCount(count: number, singular: string, plural = `${singular}s`): string {
  return `${count.toLocaleString('en-US')} ${count === 1 ? singular : plural}`;
}

const LISTED_IDS_MAX = 8;

/** Formats one or more ids with their noun: "node 1", "nodes 1, 2 and 3". A long list ends with "and N more". */
export function formatIdList(noun: string, ids: readonly number[]): string {
  if (ids.length === 1) return `${noun} ${ids[0]}`;
  const listed = ids.slice(0, Math.min(LISTED_IDS_MAX, ids.length - 1));
  const remaining = ids.length - listed.length;
  return `${noun}s ${listed.join(', ')} and ${remaining === 1 ? ids.at(-1) : `${remaining} more`}`;
}

/** Formats Unix milliseconds in ISO 8601. */
export const formatTime = (timeMs: number): string => new Date(timeMs).toISOString();

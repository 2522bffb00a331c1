// Lists and watches keys. The console keeps only a bounded amount of data, however large or busy the store is.
import type { JsonBytes } from '../ts/base/bytes.js';
import { linesOf, Refusal, reasonOf, repeat, request, statusOf } from './api.js';
import { bytesOf, inQuery, preview, typed } from './bytes.js';

const PAGE_ENTRIES = 50;
const PAGE_CHARS_MAX = 4_000_000;
const CHANGES_MAX = 100;
const TELL_EVERY_MS = 250;

export interface Entry {
  readonly key: JsonBytes;
  readonly value: JsonBytes;
  readonly revision: number;
}

export interface Listing {
  readonly entries: readonly (Entry & { readonly bytes: number })[];
  readonly hasMore: boolean;
  /** True if no leader responded, and the entries come from a stale read on one node. */
  readonly isStale: boolean;
}

export async function list(prefix: string, after: JsonBytes | undefined): Promise<Listing> {
  const range = `prefix=${inQuery(typed(prefix))}${after === undefined ? '' : `&gt=${inQuery(bytesOf(after))}`}`;
  try {
    return { ...(await scan(`${range}&timeout=2000`)), isStale: false };
  } catch (error) {
    if (statusOf(error) < 503) throw error;
    return { ...(await scan(`${range}&consistency=stale&timeout=2000`)), isStale: true };
  }
}

async function scan(query: string): Promise<Omit<Listing, 'isStale'>> {
  const entries = [];
  let chars = 0;
  for await (const line of linesOf(await request(`scan?${query}&limit=${PAGE_ENTRIES + 1}`))) {
    if (entries.length === PAGE_ENTRIES || chars > PAGE_CHARS_MAX) return { entries, hasMore: true };
    const entry: Entry | { error: Refusal['body'] } = JSON.parse(line);
    if ('error' in entry) throw new Refusal(503, entry.error);
    entries.push({ ...entry, bytes: bytesOf(entry.value).length });
    chars += line.length;
  }
  return { entries, hasMore: false };
}

export interface Change {
  /** The position of the change in this watch, starting at 1. */
  readonly number: number;
  readonly time: string;
  readonly key: string;
  /** Undefined if the key was deleted. */
  readonly value: string | undefined;
}

export interface Watched {
  readonly state: string;
  /** The most recent changes, newest first. */
  readonly changes: readonly Change[];
}

/**
 * Watches a prefix, and resumes from the last cursor if the connection breaks. Calls `onUpdate` every
 * `UPDATE_INTERVAL_MS`. Returns a function that stops the watch.
 */
export function watch(prefix: string, tell: (watched: Watched) => void): () => void {
  let watched: Watched = { state: 'Connecting…', changes: [] };
  let cursor = '';
  let state = 'Watching.';
  const follow = async (signal: AbortSignal): Promise<void> => {
    const response = await request(`watch?prefix=${inQuery(typed(prefix))}`, { method: 'POST', body: cursor, signal });
    let behind = cursor;
    for await (const line of linesOf(response)) {
      if (line.startsWith('id: ')) behind = line.slice(4);
      if (!line.startsWith('data: ')) continue;
      const data = JSON.parse(line.slice(6));
      if (!Array.isArray(data)) throw new Refusal(503, data);
      watched = { state, changes: joined(data, watched.changes) };
      cursor = behind;
    }
  };
  const onError = (error: unknown): void => {
    watched = { ...watched, state: `${reasonOf(error)} Retrying…` };
    if (statusOf(error) !== 410) return;
    cursor = '';
    state = 'Watching. Some changes were missed.';
  };
  const stop = repeat(1_000, (signal) => follow(signal).catch(onError));
  const stopTelling = repeat(TELL_EVERY_MS, async () => tell(watched));
  return () => {
    stop();
    stopTelling();
  };
}

function joined(batch: readonly Partial<Entry>[], before: readonly Change[]): readonly Change[] {
  const all = batch.filter(({ key }) => key !== undefined);
  const last = (before[0]?.number ?? 0) + all.length;
  const time = new Date().toLocaleTimeString();
  const latest = all.slice(-CHANGES_MAX).reverse();
  const added = latest.map(({ key = '', value }, i) => ({
    number: last - i,
    time,
    key: preview(key),
    value: value && preview(value),
  }));
  return [...added, ...before].slice(0, CHANGES_MAX);
}

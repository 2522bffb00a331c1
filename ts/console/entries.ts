// Lists and watches keys. The console keeps only a bounded amount of data, however large or busy the store is.
import type { JsonBytes } from '../base/bytes.js';
import { formatDuration } from '../base/format.js';
import type { CollectionType } from '../proto/collection-type.js';
import { errorMessage, HttpError, httpStatusOf, poll, readLines, request } from './api.js';
import { encodeQueryBytes, fromJsonBytes, preview, previewKey, unescapeKey } from './bytes.js';

const PAGE_ENTRIES_MAX = 50;
const PAGE_CHARS_MAX = 4_000_000;
const CHANGES_MAX = 100;
const UPDATE_INTERVAL_MS = 250;

export interface DisplayedEntry {
  readonly key: JsonBytes;
  /** Empty for a collection. */
  readonly value: JsonBytes;
  readonly collection?: CollectionType;
  readonly revision: number;
  /** When the key expires, by the browser's clock. Undefined if it has no TTL. */
  readonly expiresAtMs?: number | undefined;
}

export function formatExpiry({ expiresAtMs }: DisplayedEntry): string {
  if (expiresAtMs === undefined) return 'never';
  const remainingMs = expiresAtMs - Date.now();
  return remainingMs > 0 ? `in ${formatDuration(remainingMs)}` : 'expired';
}

export interface Listing {
  readonly entries: readonly (DisplayedEntry & { readonly bytes: number })[];
  readonly hasMore: boolean;
  /** True if no leader responded, and the entries come from a stale read on one node. */
  readonly isStale: boolean;
}

/** Returns one page of the keys after `after`. */
export function listEntries(prefix: string, after: JsonBytes | undefined): Promise<Listing> {
  const range = `prefix=${encodeQueryBytes(unescapeKey(prefix))}${after === undefined ? '' : `&gt=${encodeQueryBytes(fromJsonBytes(after))}`}`;
  return listRange(range);
}

export async function getEntry(key: string): Promise<DisplayedEntry | undefined> {
  const bound = encodeQueryBytes(unescapeKey(key));
  return (await listRange(`gte=${bound}&lte=${bound}`)).entries[0];
}

/** If the cluster is unavailable (HTTP 503 or above) after a timeout of two seconds, falls back to a stale read. */
async function listRange(range: string): Promise<Listing> {
  try {
    return { ...(await scan(`${range}&timeout=2000`)), isStale: false };
  } catch (error) {
    if (httpStatusOf(error) < 503) throw error;
    return { ...(await scan(`${range}&consistency=stale&timeout=2000`)), isStale: true };
  }
}

async function scan(query: string): Promise<Omit<Listing, 'isStale'>> {
  const entries = [];
  let chars = 0;
  for await (const line of readLines(await request(`scan?${query}&limit=${PAGE_ENTRIES_MAX + 1}`))) {
    if (entries.length === PAGE_ENTRIES_MAX || chars > PAGE_CHARS_MAX) return { entries, hasMore: true };
    const entry: (DisplayedEntry & { ttlMs?: number }) | { error: HttpError['body'] } = JSON.parse(line);
    // The response has already begun with status 200, so a later failure arrives as a line.
    if ('error' in entry) throw new HttpError(503, entry.error);
    const expiresAtMs = entry.ttlMs === undefined ? undefined : Date.now() + entry.ttlMs;
    const { value = '' } = entry;
    entries.push({ ...entry, value, expiresAtMs, bytes: fromJsonBytes(value).length });
    chars += line.length;
  }
  return { entries, hasMore: false };
}

export interface KeyChange {
  /** The position of the change in this watch, starting at 1. */
  readonly sequence: number;
  readonly time: string;
  readonly key: string;
  /** Undefined if the key was deleted. */
  readonly value: string | undefined;
}

export interface WatchState {
  readonly statusText: string;
  /** The most recent changes, newest first. */
  readonly changes: readonly KeyChange[];
}

/**
 * Watches a prefix, using server-sent events. If the connection breaks, the watch resumes from the last cursor, which
 * the server sends as the event id. HTTP 410 means that the cursor is too old, so the watch restarts without it. Calls
 * `onUpdate` every `UPDATE_INTERVAL_MS`. Returns a function that stops the watch.
 */
export function watchPrefix(prefix: string, onUpdate: (watchState: WatchState) => void): () => void {
  let watchState: WatchState = { statusText: 'Connecting…', changes: [] };
  let cursor = '';
  let statusText = 'Watching.';
  const streamChanges = async (signal: AbortSignal): Promise<void> => {
    const response = await request(`watch?prefix=${encodeQueryBytes(unescapeKey(prefix))}`, {
      method: 'POST',
      body: cursor,
      signal,
    });
    let pendingCursor = cursor;
    for await (const line of readLines(response)) {
      if (line.startsWith('id: ')) pendingCursor = line.slice(4);
      if (!line.startsWith('data: ')) continue;
      const data = JSON.parse(line.slice(6));
      // An event is a list of changes, or an error object if the watch failed.
      if (!Array.isArray(data)) throw new HttpError(503, data);
      watchState = { statusText, changes: prependChanges(data, watchState.changes) };
      cursor = pendingCursor;
    }
  };
  const onError = (error: unknown): void => {
    watchState = { ...watchState, statusText: `${errorMessage(error)} Retrying…` };
    if (httpStatusOf(error) !== 410) return;
    cursor = '';
    statusText = 'Watching. Some changes were missed.';
  };
  // A stream that has ended is opened again after a second.
  const stop = poll(1_000, (signal) => streamChanges(signal).catch(onError));
  const stopUpdates = poll(UPDATE_INTERVAL_MS, async () => onUpdate(watchState));
  return () => {
    stop();
    stopUpdates();
  };
}

function prependChanges(
  batch: readonly Partial<DisplayedEntry>[],
  previous: readonly KeyChange[],
): readonly KeyChange[] {
  // Skip the `reset` and `ready` markers, which have no key.
  const keyChanges = batch.filter(({ key }) => key !== undefined);
  const lastSequence = (previous[0]?.sequence ?? 0) + keyChanges.length;
  const time = new Date().toLocaleTimeString();
  const latest = keyChanges.slice(-CHANGES_MAX).reverse();
  const added = latest.map(({ key = '', value, collection }, i) => ({
    sequence: lastSequence - i,
    time,
    key: previewKey(key),
    value: collection ? `(${collection})` : value && preview(value),
  }));
  return [...added, ...previous].slice(0, CHANGES_MAX);
}

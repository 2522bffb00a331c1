// Range scans. A scan fetches pages one at a time, shard by shard, and requests a page only after the previous one was
// consumed.
import { types } from 'node:util';
import type { OwnBytes } from '../../base/bytes.js';
import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import { type TraceSource, traced } from '../../base/tracing.js';
import { encodeCloseView } from '../../proto/control-frames.js';
import { FRAME } from '../../proto/frame.js';
import { CONSISTENCY } from '../../proto/read-batch.js';
import { decodeScanPage, encodeScanRequest, SNAPSHOT } from '../../proto/scan-frames.js';
import { malformed } from '../../proto/table.js';
import { type Channel, deafTo } from '../channel.js';
import type { Codec } from '../codec.js';
import type { Entry, ScanOptions } from '../key-value.js';
import { demandInteger, demandNames, flagOf, READ_NAMES, readModeOf, signalOf, timeoutOf } from '../options.js';
import { BOUNDS, EMPTY_RANGE, partIn, type Range, rangeBeyond, rangeBeyondShard, rangeOf } from '../range.js';
import type { Shard, Shards } from '../shards.js';
import { type SingleRequests, snapshotLost } from '../single-request.js';
import { OpenCut } from './cut.js';

const PAGE_BYTES_DEFAULT = 256 * 1024;
/** Describes the request in error messages. */
const PAGE = 'the request for a scan page';

export interface ScanParts {
  readonly source: TraceSource;
  readonly channel: Channel;
  readonly singles: SingleRequests;
  readonly shards: Shards;
  /** The clock for computing deadlines. */
  readonly clock: Clock;
  readonly timeoutMs: number;
  /** @throws EraftError if the store is closed. */
  demandOpen(): void;
}

/** The validated options of a scan. */
interface Plan {
  readonly range: Range;
  readonly linearizable: boolean;
  readonly minRevision: number;
  readonly reverse: boolean;
  readonly keysOnly: boolean;
  readonly snapshot: boolean;
  /** Infinity if there is no limit. */
  readonly limit: number;
  readonly pageBytes: number;
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

interface Page<K, V> {
  readonly entries: readonly Entry<K, V>[];
  readonly revision: number;
  readonly more: boolean;
  readonly snapshot: number;
  readonly lastKey: Uint8Array | undefined;
}

const NAMES = [...BOUNDS, 'reverse', 'limit', 'pageBytes', 'keysOnly', 'snapshot', ...READ_NAMES];

function planOf(o: ScanOptions | undefined, timeoutMs: number): Plan {
  demandNames('scan', o, NAMES);
  if (o?.limit !== undefined) demandInteger(o.limit, 'limit', 0);
  const pageBytes = o?.pageBytes ?? PAGE_BYTES_DEFAULT;
  demandInteger(pageBytes, 'pageBytes', 1, LIMITS.scanPageBytesMax);
  const mode = readModeOf(o);
  return {
    range: rangeOf(o ?? {}),
    linearizable: mode.consistency === CONSISTENCY.linearizable,
    minRevision: mode.minRevision,
    reverse: flagOf(o?.reverse, 'reverse'),
    keysOnly: flagOf(o?.keysOnly, 'keysOnly'),
    snapshot: flagOf(o?.snapshot, 'snapshot'),
    limit: o?.limit ?? Number.POSITIVE_INFINITY,
    pageBytes,
    timeoutMs: timeoutOf(o?.timeoutMs, timeoutMs),
    signal: signalOf(o),
  };
}

/** Yields the non-empty pages of a scan. The options are validated when the first page is requested. */
async function* scanPages<K, V>(
  parts: ScanParts,
  codec: Codec<K, V>,
  o: ScanOptions | undefined,
): AsyncGenerator<readonly Entry<K, V>[], void, undefined> {
  const plan = planOf(o, parts.timeoutMs);
  const { reverse } = plan;
  const place: Place = { range: plan.range, limit: plan.limit, seen: { group: 0, revision: 0 } };
  let leave: (() => void) | undefined;
  const release = (): void => {
    if (place.view !== undefined) releaseView(parts.channel, place.view);
    place.cut?.close();
    leave?.();
    [place.view, place.cut, leave] = [undefined, undefined, undefined];
  };
  // Release the snapshot as soon as the signal aborts, because the caller may never request another page. A derived
  // signal avoids Node's leak warning about many listeners on one signal.
  const signal = plan.snapshot && plan.signal !== undefined ? AbortSignal.any([plan.signal]) : undefined;
  signal?.addEventListener('abort', release);
  try {
    while (place.limit > 0 && place.range !== EMPTY_RANGE) {
      const ask = (): Promise<Found<K, V>> => askPage(parts, codec, plan, place);
      const { page, shard, generation } = await traced(parts.source, 'scan', undefined, ask);
      const { entries, lastKey, more } = page;
      const { range, cut } = place;
      const hasView = plan.snapshot && cut === undefined && more; // The node releases the snapshot after the last page.
      place.view = hasView ? { id: page.snapshot, shard, generation } : undefined;
      if (hasView) leave ??= parts.channel.stay();
      place.limit -= entries.length;
      place.seen = { group: shard.group, revision: page.revision };
      if (entries.length > 0) yield entries;
      place.range =
        more && lastKey !== undefined ? rangeBeyond(range, lastKey, reverse) : rangeBeyondShard(range, shard, reverse);
    }
  } finally {
    signal?.removeEventListener('abort', release);
    release();
  }
}

/**
 * The group and revision of the previous page. Later pages from that group must be at least as new, whichever replica
 * serves them.
 */
interface Seen {
  readonly group: number;
  readonly revision: number;
}

/** A read snapshot on a node. It is tied to one connection, and to the shard's range at the time when it was opened. */
interface PinnedView {
  readonly id: number;
  readonly shard: Shard;
  readonly generation: number;
}

/**
 * The remaining range and limit of a scan. A snapshot scan also holds a read snapshot of one shard, or a cross-shard
 * snapshot.
 */
interface Place {
  range: Range;
  limit: number;
  seen: Seen;
  view?: PinnedView | undefined;
  cut?: OpenCut | undefined;
}

function viewIn(cut: OpenCut, range: Range, reverse: boolean): PinnedView {
  const shard = cut.edgeOf(range, reverse);
  if (shard === undefined) throw malformed('cross-shard snapshot that does not cover the requested range');
  return { id: cut.id, shard, generation: cut.generation };
}

interface Found<K, V> {
  readonly page: Page<K, V>;
  readonly shard: Shard;
  readonly generation: number;
}

/**
 * Fetches the next page from the shard in which the remaining range starts. Opens a cross-shard snapshot if one is
 * needed, and follows splits.
 */
async function askPage<K, V>(parts: ScanParts, codec: Codec<K, V>, plan: Plan, place: Place): Promise<Found<K, V>> {
  parts.demandOpen();
  const { shards } = parts;
  const deadline = parts.clock.now() + plan.timeoutMs;
  let { linearizable } = plan;
  for (;;) {
    const view = place.cut === undefined ? place.view : viewIn(place.cut, place.range, plan.reverse);
    const shard = view?.shard ?? shards.edgeOf(place.range, plan.reverse);
    if (plan.snapshot && view === undefined && rangeBeyondShard(place.range, shard, plan.reverse) !== EMPTY_RANGE) {
      const options = { ranges: [place.range], brief: false, deadline, signal: plan.signal };
      place.cut = await OpenCut.open(parts.channel, parts.singles, options);
      parts.demandOpen();
      continue;
    }
    try {
      return await askShard(parts, codec, { ...plan, linearizable }, { ...place, view }, shard, deadline);
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      if (error.code === 'ERAFT_KEY_LENT' && !linearizable) {
        linearizable = true; // A linearizable read waits for the transaction lock on the leader.
        continue;
      }
      if (error.code !== 'ERAFT_NOT_HERE') throw error;
      if (view !== undefined) throw snapshotLost();
      await shards.renewal(shard, PAGE, deadline, plan.signal);
    }
  }
}

async function askShard<K, V>(
  parts: ScanParts,
  codec: Codec<K, V>,
  plan: Plan,
  place: Place,
  shard: Shard,
  deadline: number,
): Promise<Found<K, V>> {
  const limit = Math.min(place.limit, LIMITS.scanPageEntriesMax);
  const { linearizable, reverse, keysOnly, pageBytes } = plan;
  const snapshot = place.view?.id ?? (plan.snapshot ? SNAPSHOT.open : SNAPSHOT.none);
  const revision = place.seen.group === shard.group ? place.seen.revision : 0;
  const minRevision = Math.max(plan.minRevision, revision);
  const { first, end } = partIn(place.range, shard);
  let generation = 0;
  const raw = await parts.singles.ask({
    frame: encodeScanRequest({
      linearizable,
      minRevision,
      first,
      end,
      reverse,
      keysOnly,
      limit,
      pageBytes,
      snapshot,
    }),
    kind: FRAME.scan,
    answerKind: FRAME.page,
    group: shard.group,
    // A snapshot keeps its range after a split, so skip the stale-route check.
    neighbour: place.view === undefined ? shard.neighbour : 0,
    what: PAGE,
    final: linearizable ? undefined : 'ERAFT_KEY_LENT',
    deadline,
    signal: plan.signal,
    generation: place.view?.generation,
    decode: (body) => {
      generation = parts.channel.generation;
      return copyPage(body, limit, snapshot);
    },
  });
  const entries = raw.entries.map((e) => ({
    key: codec.key(e.key),
    value: codec.value(e.value),
    revision: e.revision,
  }));
  return { page: { ...raw, entries, lastKey: raw.lastKey }, shard, generation };
}

type RawEntry = Entry<OwnBytes, OwnBytes>;

/** Decodes a page and copies its entries, because the frame is valid only during the call. */
function copyPage(body: Uint8Array, limit: number, snapshot: number): Page<OwnBytes, OwnBytes> {
  const page = decodeScanPage(body);
  if (page.entries.count > limit) throw malformed(`${page.entries.count} entries in a page with a limit of ${limit}`);
  if (snapshot !== SNAPSHOT.none && page.more && page.snapshot <= SNAPSHOT.open)
    throw malformed('snapshot page without a snapshot id');
  const entries: RawEntry[] = [];
  let lastKey: Uint8Array | undefined;
  while (page.entries.next()) {
    const key = page.entries.copyKey();
    entries.push({ key, value: page.entries.copyValue(), revision: page.entries.revision });
    lastKey = key;
  }
  // Copy the key, because the caller owns the returned keys and may modify them.
  if (lastKey !== undefined) lastKey = new Uint8Array(lastKey);
  return { entries, revision: page.revision, more: page.more, snapshot: page.snapshot, lastKey };
}

/** Asks the node to release a read snapshot. If the request is lost, the snapshot expires after a timeout. */
function releaseView(channel: Channel, { id, shard, generation }: PinnedView): void {
  if (!channel.isUp || channel.generation !== generation) return;
  channel.send(encodeCloseView(id, shard.group, 0), FRAME.closeView, shard.group, 1, deafTo(FRAME.viewClosed));
}

/** Creates the iterable that `KeyValue.scan` returns. */
export function scanOf<K, V>(
  parts: ScanParts,
  codec: Codec<K, V>,
  o: ScanOptions | undefined,
): AsyncIterable<Entry<K, V>> & { pages(): AsyncIterable<readonly Entry<K, V>[]> } {
  const kept = keptOptions(o);
  return {
    async *[Symbol.asyncIterator]() {
      for await (const page of scanPages(parts, codec, kept)) yield* page;
    },
    pages: () => ({ [Symbol.asyncIterator]: () => scanPages(parts, codec, kept) }),
  };
}

/**
 * Copies the options and their bounds, so that the caller can reuse its buffers. Validation happens when the scan
 * starts.
 */
function keptOptions(o: ScanOptions | undefined): ScanOptions | undefined {
  if (typeof o !== 'object' || o === null) return o;
  const kept = { ...o };
  for (const name of ['prefix', 'gte', 'gt', 'lt', 'lte'] as const) {
    const bound = kept[name];
    if (types.isUint8Array(bound)) kept[name] = new Uint8Array(bound);
  }
  return kept;
}

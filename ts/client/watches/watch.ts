// Implements `KeyValue.watch`: validates options, decodes changes, restarts after missed changes and handles
// cancellation.
import { byteLength, demandBytes } from '../../base/bytes.js';
import { CHANGE } from '../../proto/change-frames.js';
import { onAbort } from '../abort.js';
import { aborted } from '../call.js';
import type { Codec } from '../codec.js';
import type { Change, ChangeBatch, Watch, WatchOptions } from '../key-value.js';
import { demandNames, flagOf, signalOf, timeoutOf } from '../options.js';
import { BOUNDS, type Range, rangeOf } from '../range.js';
import { keyEmpty } from '../sizes.js';
import { decodeCursor, encodeCursor, firstKeyOf, type Trail } from './cursor.js';
import { beginTrails, demandHistory, follow } from './following.js';
import { type HistoryParts, isHistoryLost, mayPass, type RawChange } from './history.js';

const KINDS = (1 << CHANGE.put) | (1 << CHANGE.delete);
const NAMES = ['key', ...BOUNDS, 'initial', 'cursor', 'signal', 'timeoutMs'];

interface Plan {
  readonly range: Range;
  readonly initial: boolean;
  readonly resumes: boolean;
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

type Begun = readonly [plan: Plan, trails: readonly Trail[]];

/**
 * Fixes the watch's start position immediately, but does not poll until the watch is iterated. Errors are thrown by the
 * iteration.
 */
export function watchOf<K, V>(parts: HistoryParts, codec: Codec<K, V>, o: WatchOptions | undefined): Watch<K, V> {
  const begun = begin(parts, o);
  begun.catch(() => undefined);
  const batches = (leaving: AbortController): AsyncGenerator<ChangeBatch<K, V>, void> =>
    untilLeft(parts, codec, begun, leaving);
  async function* changes(leaving: AbortController): AsyncGenerator<Change<K, V>, void> {
    for await (const batch of batches(leaving)) {
      for (const change of batch.changes) if (!leaving.signal.aborted) yield change;
    }
  }
  return {
    [Symbol.asyncIterator]: () => leavable(changes),
    batches: () => ({ [Symbol.asyncIterator]: () => leavable(batches) }),
  };
}

async function begin(parts: HistoryParts, o: WatchOptions = {}): Promise<Begun> {
  demandNames('watch', o, NAMES);
  const timeoutMs = timeoutOf(o.timeoutMs, parts.timeoutMs);
  const plan = {
    range: keysOf(o),
    initial: flagOf(o.initial, 'initial'),
    resumes: o.cursor !== undefined,
    timeoutMs,
    signal: signalOf(o),
  };
  parts.demandOpen();
  return [plan, o.cursor === undefined ? await fromNow(parts, plan) : decodeCursor(o.cursor, plan.range)];
}

function keysOf(o: WatchOptions): Range {
  if (!('key' in o)) return rangeOf(o);
  demandBytes(o.key, 'key');
  if (byteLength(o.key) === 0) throw keyEmpty();
  if (BOUNDS.some((name) => o[name] !== undefined)) throw new TypeError('watch accepts either a key or a range, not both');
  return rangeOf({ gte: o.key, lte: o.key });
}

async function fromNow(parts: HistoryParts, { range, initial, timeoutMs, signal }: Plan): Promise<Trail[]> {
  const trails = await beginTrails(parts, range, parts.clock.now() + timeoutMs, signal);
  return initial ? trails.map((trail) => ({ ...trail, unsent: firstKeyOf(trail) })) : trails;
}

/**
 * Wraps a generator so that `return()` also aborts its pending request. A plain generator handles `return()` only at
 * its next yield, which an idle watch may never reach.
 */
function leavable<T>(make: (leaving: AbortController) => AsyncGenerator<T, void>): AsyncIterator<T, void> {
  const leaving = new AbortController();
  const generator = make(leaving);
  return {
    next: () => generator.next(),
    return: () => {
      leaving.abort();
      return generator.return();
    },
  };
}

async function* untilLeft<K, V>(
  parts: HistoryParts,
  codec: Codec<K, V>,
  begun: Promise<Begun>,
  leaving: AbortController,
): AsyncGenerator<ChangeBatch<K, V>, void> {
  const leave = (): void => leaving.abort();
  let signal: AbortSignal | undefined;
  let stop: (() => void) | undefined;
  parts.atClose.add(leave);
  try {
    const [plan, trails] = await begun;
    signal = plan.signal;
    signal?.throwIfAborted();
    stop = onAbort(signal, leave);
    yield* batchesFrom(parts, codec, { ...plan, signal: leaving.signal }, trails);
  } catch (error) {
    if (signal?.aborted) throw aborted(signal, undefined);
    if (!leaving.signal.aborted) throw error;
  } finally {
    parts.atClose.delete(leave);
    stop?.();
    leave();
  }
}

async function* batchesFrom<K, V>(
  parts: HistoryParts,
  codec: Codec<K, V>,
  plan: Plan & { readonly signal: AbortSignal },
  first: readonly Trail[],
): AsyncGenerator<ChangeBatch<K, V>, never> {
  let from = first;
  if (plan.resumes && !plan.initial) await demandHistory(parts, from, parts.clock.now() + plan.timeoutMs, plan.signal);
  yield batchOf([], from);
  for (;;) {
    let wasReady = isReady(from);
    try {
      for await (const { changes, trails } of follow(parts, from, KINDS, plan.signal)) {
        const told = changes.map((change) => changeOf(codec, change));
        if (!wasReady && isReady(trails)) told.push({ type: 'ready' });
        wasReady ||= isReady(trails);
        yield batchOf(told, trails);
      }
    } catch (error) {
      if (!plan.initial || !isHistoryLost(error)) throw error;
    }
    from = await anew(parts, plan);
    yield batchOf([{ type: 'reset' }], from);
  }
}

/** Starts the watch again at the current position, and retries for as long as the cluster is unavailable. */
async function anew(parts: HistoryParts, plan: Plan): Promise<Trail[]> {
  for (;;) {
    try {
      return await fromNow(parts, { ...plan, timeoutMs: Math.max(plan.timeoutMs, 1_000) });
    } catch (error) {
      if (!mayPass(error)) throw error;
    }
  }
}

function isReady(trails: readonly Trail[]): boolean {
  return trails.every(({ unsent }) => unsent.length === 0);
}

function changeOf<K, V>(codec: Codec<K, V>, { kind, key, value, revision }: RawChange): Change<K, V> {
  if (kind === CHANGE.delete) return { type: 'delete', key: codec.key(key), revision };
  return { type: 'put', key: codec.key(key), value: codec.value(value), revision };
}

function batchOf<K, V>(changes: readonly Change<K, V>[], trails: readonly Trail[]): ChangeBatch<K, V> {
  return {
    changes,
    get cursor() {
      return encodeCursor(trails);
    },
  };
}

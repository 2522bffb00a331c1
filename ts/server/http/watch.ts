// /v1/watch: streams changes as server-sent events. Each event is a batch of changes. Its id is a cursor, which holds
// the position after that batch in each watched shard. A client that reconnects to any node with Last-Event-ID
// therefore sees no gaps and no duplicates.

import { EraftError } from '../../base/errors.js';
import { onAbort } from '../../client/abort.js';
import type { Change, WatchOptions } from '../../client/key-value.js';
import { BOUNDS } from '../../client/range.js';
import { countCursorShards } from '../../client/watch/cursor.js';
import type { BackendRequest } from '../backends/backend.js';
import { type Exchange, type HttpContext, requestTimeoutMs, sendHeadersOnly } from './exchange.js';
import { badRequest, Query } from './parse.js';
import { errorResponse, type HttpResponse } from './problem.js';

/** The query parameters that select the keys: `key`, `prefix`, `gte`, `gt`, `lt` and `lte`. */
const RANGE_PARAMETERS = ['key', ...BOUNDS] as const;
/** `X-Accel-Buffering` keeps nginx from buffering the stream. */
const HEADERS = { 'Content-Type': 'text/event-stream', 'Cache-Control': 'no-cache', 'X-Accel-Buffering': 'no' };
/** The interval of keep-alive comments, without which proxies would close an idle response. */
const KEEPALIVE_INTERVAL_MS = 5_000;
/**
 * The tolerance by which a cursor's shard count may exceed this node's, whose shard map can lag behind recent splits.
 */
const UNKNOWN_SHARDS_MAX = 64;
/** Makes an EventSource wait 500 ms before it reconnects. */
const RETRY_FIELD = 'retry: 500\n';

/** Writes the stream directly to the response, and then returns undefined. */
export async function watch(exchange: Exchange, context: HttpContext): Promise<HttpResponse | undefined> {
  const { kv, service: node, clock, closing, watchEvents } = context;
  const { request, response, caller } = exchange;
  const options = parseWatchOptions(exchange, node.shardCount);
  if (request.method === 'HEAD') return sendHeadersOnly(exchange, HEADERS);
  // The watch counts against the user's quota until the request ends.
  const rejection = caller.checkWatchLimit(1);
  if (rejection !== undefined) throw rejection;
  caller.setWatchCount(1);
  const watchAbort = new AbortController();
  // Stop when the client disconnects (`signal`) or the server shuts down (`closing`).
  const signals = [exchange.signal, closing];
  if (signals.some(({ aborted }) => aborted)) watchAbort.abort();
  const abortListenerRemovers = signals.map((signal) => onAbort(signal, () => watchAbort.abort()));
  let isWaitingForChanges = false;
  const keepAlive = (): void => {
    keepaliveTimer = clock.after(KEEPALIVE_INTERVAL_MS, keepAlive);
    if (!isWaitingForChanges) return;
    // A node that knows no leader may be partitioned, and one that is not ready may have been removed. End the
    // stream so that the client reconnects, possibly to another node.
    if (node.leader === undefined || node.notReadyReason !== undefined) watchAbort.abort();
    else response.write(':\n\n'); // an empty comment, as a keep-alive
  };
  let keepaliveTimer = clock.after(KEEPALIVE_INTERVAL_MS, keepAlive);
  // If the loop encoded the event itself, its suspended frame would keep it in memory until the next change.
  const writeEvent = (fields: string, changes: readonly Change<Uint8Array, Uint8Array>[]) =>
    exchange.writeChunk(...watchEvents.encode(fields, changes));
  try {
    for await (const { changes, cursor } of kv.watch({ ...options, signal: watchAbort.signal }).batches()) {
      const retry = response.started ? '' : RETRY_FIELD;
      if (!response.started) response.start(200, HEADERS);
      isWaitingForChanges = false;
      await writeEvent(`${retry}id: ${cursor}\n`, changes);
      // The suspended generators refer to the array, and would keep its values in memory until the next change.
      (changes as unknown[]).length = 0;
      if (response.aborted) break;
      isWaitingForChanges = true;
    }
  } catch (error) {
    if (!response.started && closing.aborted)
      throw new EraftError('ERAFT_UNAVAILABLE', 'the server is shutting down; watch on another node');
    // The watch (`kv.watch`) reports invalid options as a TypeError or RangeError.
    if (!response.started)
      throw error instanceof TypeError || error instanceof RangeError ? badRequest(error.message) : error;
    if (!watchAbort.signal.aborted) response.write(problemEvent(errorResponse(error)));
  } finally {
    keepaliveTimer.cancel();
    for (const removeListener of abortListenerRemovers) removeListener();
  }
  response.end();
  return undefined;
}

/**
 * An EventSource stops reconnecting after any status other than 200, so transient errors are sent to it as an event
 * instead.
 */
export function adaptErrorForEventSource(request: BackendRequest, errorResult: HttpResponse): HttpResponse {
  const isTransient = 'Retry-After' in errorResult.headers && request.header('accept') === HEADERS['Content-Type'];
  return isTransient ? { status: 200, headers: HEADERS, body: problemEvent(errorResult) } : errorResult;
}

/** Formats an error response as a server-sent event of type `problem`. */
function problemEvent({ body }: HttpResponse): string {
  return `event: problem\ndata: ${String(body).trim()}\n\n`;
}

/**
 * Reads the options from the request. The cursor comes from Last-Event-ID, the body of a POST (for cursors too long for
 * a header), or the query string.
 */
function parseWatchOptions({ request, body }: Exchange, shardCount: number): WatchOptions {
  const query = new Query(request.query, [...RANGE_PARAMETERS, 'initial', 'cursor', 'timeout']);
  const cursor = request.header('last-event-id') || Buffer.from(body).toString().trim() || query.text('cursor');
  // The watch sends one request per shard in the cursor, and retries it indefinitely if the shard does not exist. So
  // reject a cursor that lists far more shards than this node knows.
  if (cursor !== undefined && countCursorShards(cursor) > shardCount + UNKNOWN_SHARDS_MAX)
    throw new EraftError(
      'ERAFT_UNAVAILABLE',
      'the cursor lists more shards than the shard map of this node contains; retry later, or restart the watch without the cursor',
    );
  return {
    ...query.pick(RANGE_PARAMETERS),
    // If set, the stream starts with all existing keys, before any changes.
    initial: query.flag('initial'),
    cursor,
    timeoutMs: requestTimeoutMs(query),
  };
}

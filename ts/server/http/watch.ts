// /v1/watch: streams changes as server-sent events. Each event is a batch of changes, and its id is the cursor after
// that batch. A client that reconnects to any node with Last-Event-ID therefore sees no gaps and no duplicates.

import { EraftError } from '../../base/errors.js';
import { clearInterval, setInterval } from '../../base/timers.js';
import { onAbort } from '../../client/abort.js';
import type { WatchOptions } from '../../client/key-value.js';
import { BOUNDS } from '../../client/range.js';
import { changeToJson } from '../../client/watches/change-json.js';
import { countCursorShards } from '../../client/watches/cursor.js';
import type { FrontRequest } from '../fronts/front.js';
import { deliver, type Exchange, headAlone, timeoutOf } from './exchange.js';
import { type Answer, answerOf } from './problem.js';
import { badRequest, Query } from './text.js';

const KEYS = ['key', ...BOUNDS] as const;
const HEADERS = { 'Content-Type': 'text/event-stream', 'Cache-Control': 'no-cache', 'X-Accel-Buffering': 'no' };
/** The interval of keep-alive comments, without which proxies would close an idle response. */
const SIGN_OF_LIFE_MS = 5_000;
const UNKNOWN_SHARDS_MAX = 64;
const RETRY = 'retry: 500\n';

export async function watch(exchange: Exchange): Promise<Answer | undefined> {
  const { request, response, served, caller } = exchange;
  const options = watchOptions(exchange);
  if (request.method === 'HEAD') return headAlone(exchange, HEADERS);
  const refusal = caller.checkWatchLimit(1);
  if (refusal !== undefined) throw refusal;
  caller.setWatchCount(1);
  const over = new AbortController();
  const stops = [exchange.signal, exchange.closing].map((signal) => onAbort(signal, () => over.abort()));
  let isIdle = false;
  const timer = setInterval(() => {
    if (!isIdle) return;
    // A node without a leader may be partitioned. End the stream so that the client reconnects, possibly to another
    // node.
    if (served.service.leader.id === 0) over.abort();
    else response.write(':\n\n');
  }, SIGN_OF_LIFE_MS);
  try {
    for await (const { changes, cursor } of served.kv.watch({ ...options, signal: over.signal }).batches()) {
      const retry = response.started ? '' : RETRY;
      if (!response.started) response.start(200, HEADERS);
      isIdle = false;
      await deliver(exchange, `${retry}id: ${cursor}\ndata: ${JSON.stringify(changes.map(changeToJson))}\n\n`);
      if (response.aborted) break;
      isIdle = true;
    }
  } catch (error) {
    if (!response.started)
      throw error instanceof TypeError || error instanceof RangeError ? badRequest(error.message) : error;
    if (!over.signal.aborted) response.write(problemEvent(answerOf(error)));
  } finally {
    clearInterval(timer);
    for (const stop of stops) stop();
  }
  response.end();
  return undefined;
}

/**
 * An EventSource stops reconnecting after any status other than 200, so transient errors are sent to it as an event
 * instead.
 */
export function forEventSource(request: FrontRequest, answer: Answer): Answer {
  const passes = 'Retry-After' in answer.headers && request.header('accept') === HEADERS['Content-Type'];
  return passes ? { status: 200, headers: HEADERS, body: problemEvent(answer) } : answer;
}

function problemEvent({ body }: Answer): string {
  return `event: problem\ndata: ${String(body).trim()}\n\n`;
}

/** The cursor comes from Last-Event-ID, the body of a POST (for cursors too long for a header), or the query string. */
function watchOptions({ request, body, served }: Exchange): WatchOptions {
  const query = new Query(request.query, [...KEYS, 'initial', 'cursor', 'timeout']);
  const cursor = request.header('last-event-id') || Buffer.from(body).toString().trim() || query.text('cursor');
  // Each shard in the cursor causes a request that is retried indefinitely, so limit the number of unknown shards.
  if (cursor !== undefined && countCursorShards(cursor) > served.service.shardCount + UNKNOWN_SHARDS_MAX)
    throw new EraftError(
      'ERAFT_UNAVAILABLE',
      'the cursor lists more shards than the shard map of this node contains; retry later, or restart the watch without the cursor',
    );
  return { ...query.given(KEYS), initial: query.flag('initial'), cursor, timeoutMs: timeoutOf(query) };
}

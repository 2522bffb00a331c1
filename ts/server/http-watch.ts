// /v1/watch: changes as server-sent events. Each event is a batch, and its id the cursor behind it: so who comes back with
// Last-Event-ID, to any node, misses nothing and gets nothing twice.
import { clearInterval, setInterval } from '../base/timers.js';
import { onAbort } from '../client/abort.js';
import { jsonChange } from '../client/change-json.js';
import type { WatchOptions } from '../client/key-value.js';
import { BOUNDS } from '../client/range.js';
import { deliver, type Exchange, headAlone, timeoutOf } from './http-exchange.js';
import { type Answer, answerOf } from './http-problem.js';
import { badRequest, Query } from './http-text.js';

const KEYS = ['key', ...BOUNDS] as const;
const HEADERS = { 'Content-Type': 'text/event-stream', 'Cache-Control': 'no-cache', 'X-Accel-Buffering': 'no' };
/** Proxies end a response that is silent for long. */
const SIGN_OF_LIFE_MS = 5_000;
const RETRY = 'retry: 500\n';

export async function watch(exchange: Exchange): Promise<Answer | undefined> {
  const { request, response, served } = exchange;
  const options = watchOptions(exchange);
  if (request.method === 'HEAD') return headAlone(exchange, HEADERS);
  const over = new AbortController();
  const stops = [exchange.signal, exchange.closing].map((signal) => onAbort(signal, () => over.abort()));
  let isIdle = false;
  const timer = setInterval(() => isIdle && response.write(':\n\n'), SIGN_OF_LIFE_MS);
  try {
    for await (const { changes, cursor } of served.kv.watch({ ...options, signal: over.signal }).batches()) {
      const retry = response.started ? '' : RETRY;
      if (!response.started) response.start(200, HEADERS);
      isIdle = false;
      await deliver(exchange, `${retry}id: ${cursor}\ndata: ${JSON.stringify(changes.map(jsonChange))}\n\n`);
      if (response.aborted) break;
      isIdle = true;
    }
  } catch (error) {
    if (!response.started)
      throw error instanceof TypeError || error instanceof RangeError ? badRequest(error.message) : error;
    if (!over.signal.aborted) response.write(`event: problem\ndata: ${String(answerOf(error).body).trim()}\n\n`);
  } finally {
    clearInterval(timer);
    for (const stop of stops) stop();
  }
  response.end();
  return undefined;
}

/** A cursor that is too long for a header comes as the body of a POST. */
function watchOptions({ request, body }: Exchange): WatchOptions {
  const query = new Query(request.query, [...KEYS, 'initial', 'cursor', 'timeout']);
  const cursor = request.header('last-event-id') || Buffer.from(body).toString().trim() || query.text('cursor');
  return { ...query.given(KEYS), initial: query.flag('initial'), cursor, timeoutMs: timeoutOf(query) };
}

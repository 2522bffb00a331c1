// GET /v1/scan: streams a key range as NDJSON, one entry per line, fetching pages as fast as the client reads them.
import type { ScanOptions } from '../../client/key-value.js';
import { BOUNDS } from '../../client/range.js';
import { deliver, demandPlace, type Exchange, headAlone, timeoutOf } from './exchange.js';
import { type Answer, answerOf } from './problem.js';
import { Query } from './text.js';
import { jsonEntry } from './writes.js';

const PARAMETERS = [
  ...BOUNDS,
  'reverse',
  'limit',
  'keysOnly',
  'snapshot',
  'consistency',
  'minRevision',
  'timeout',
] as const;
/** Lines are sent in chunks of about this size. */
const CHUNK_CHARS = 64 * 1024;
const HEADERS = { 'Content-Type': 'application/x-ndjson' };

/**
 * The headers are sent with the first page, so an earlier error is an ordinary error response. A later error is sent as
 * a last line with an `error` field, and the connection is aborted. A response that ends normally is therefore
 * complete.
 */
export async function scan(exchange: Exchange): Promise<Answer | undefined> {
  const { request, response, served, signal } = exchange;
  const options = scanOptions(new Query(request.query, PARAMETERS));
  if (request.method === 'HEAD') return headAlone(exchange, HEADERS);
  demandPlace(exchange, options.gte ?? options.gt ?? options.prefix ?? '');
  let started = false;
  try {
    for await (const page of served.kv.scan({ ...options, signal }).pages()) {
      if (!started) response.start(200, HEADERS);
      started = true;
      let lines = '';
      for (const { key, value, revision } of page) {
        lines += `${JSON.stringify(jsonEntry({ key, value: options.keysOnly ? undefined : value, revision }))}\n`;
        if (lines.length < CHUNK_CHARS) continue;
        await deliver(exchange, lines);
        lines = '';
      }
      if (lines !== '') await deliver(exchange, lines);
      if (response.aborted) return undefined;
    }
  } catch (error) {
    if (!started) throw error;
    const { body } = answerOf(error);
    response.breakOff(`{"error":${String(body).trim()}}\n`);
    return undefined;
  }
  if (!started) return { status: 200, headers: HEADERS, body: '' };
  response.end();
  return undefined;
}

function scanOptions(query: Query): ScanOptions {
  const limit = query.integer('limit', 1, Number.MAX_SAFE_INTEGER);
  const minRevision = query.integer('minRevision', 0, Number.MAX_SAFE_INTEGER);
  return {
    ...query.given(BOUNDS),
    ...(limit === undefined ? {} : { limit }),
    ...(minRevision === undefined ? {} : { minRevision }),
    reverse: query.flag('reverse'),
    keysOnly: query.flag('keysOnly'),
    snapshot: query.flag('snapshot'),
    consistency: query.consistency(),
    timeoutMs: timeoutOf(query),
  };
}

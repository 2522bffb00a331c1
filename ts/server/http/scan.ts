// GET /v1/scan: streams a key range as NDJSON, one entry per line, fetching pages as fast as the client reads them.
import type { KeyValue, ScanOptions } from '../../client/key-value.js';
import { BOUNDS } from '../../client/range.js';
import { type Exchange, requestTimeoutMs, sendHeadersOnly } from './exchange.js';
import { Query } from './parse.js';
import { errorResponse, type HttpResponse } from './problem.js';
import { jsonEntry } from './writes.js';

const PARAMETERS = [
  // The range: prefix, gte, gt, lt and lte.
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
 * The headers are sent with the first page, so an error before that page is an ordinary error response. A later error
 * is sent as a last line with an `error` field, and the connection is aborted. A response that ends normally is
 * therefore complete.
 *
 * @returns The response for the caller to send, or undefined if it has already been streamed.
 */
export async function scan(exchange: Exchange, kv: KeyValue): Promise<HttpResponse | undefined> {
  const { request, response, signal } = exchange;
  const options = parseScanOptions(new Query(request.query, PARAMETERS));
  if (request.method === 'HEAD') return sendHeadersOnly(exchange, HEADERS);
  // If many HTTP requests are in progress, fail at once rather than wait for a shard to elect a leader. Only the shard
  // at the range's lower bound is checked. '' is the start of the key space.
  exchange.rejectIfBusyAndLeaderless(options.gte ?? options.gt ?? options.prefix ?? '');
  try {
    for await (const page of kv.scan({ ...options, signal }).pages()) {
      if (!response.started) response.start(200, HEADERS);
      let lines = '';
      for (const { key, value, revision } of page) {
        lines += `${JSON.stringify(jsonEntry({ key, value: options.keysOnly ? undefined : value, revision }))}\n`;
        if (lines.length < CHUNK_CHARS) continue;
        await exchange.writeChunk(lines);
        lines = '';
      }
      if (lines !== '') await exchange.writeChunk(lines);
      if (response.aborted) return undefined;
    }
  } catch (error) {
    if (!response.started) throw error;
    const { body } = errorResponse(error);
    response.abortStream(`{"error":${String(body).trim()}}\n`);
    return undefined;
  }
  if (!response.started) return { status: 200, headers: HEADERS, body: '' };
  response.end();
  return undefined;
}

function parseScanOptions(query: Query): ScanOptions {
  const limit = query.integer('limit', 1, Number.MAX_SAFE_INTEGER);
  const minRevision = query.integer('minRevision', 0, Number.MAX_SAFE_INTEGER);
  return {
    ...query.pick(BOUNDS),
    ...(limit === undefined ? {} : { limit }),
    // The serving replica must have applied at least this revision (a shard's write counter).
    ...(minRevision === undefined ? {} : { minRevision }),
    reverse: query.flag('reverse'),
    keysOnly: query.flag('keysOnly'),
    // Reads all pages from one point-in-time view. This is unrelated to Raft snapshots.
    snapshot: query.flag('snapshot'),
    consistency: query.consistency(),
    timeoutMs: requestTimeoutMs(query),
  };
}

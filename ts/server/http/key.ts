// GET, PUT, DELETE and POST on one key, at /v1/kv/{key} or /v1/kv?key={key}, with the key percent-encoded. Only the
// second form works for every key, because many clients remove dot segments from a path, even encoded ones.
import { toLatin1 } from '../../base/bytes.js';
import type { Condition, Operation } from '../../client/key-value.js';
import { demandPlace, type Exchange, timeoutOf, writerOf } from './exchange.js';
import { type Answer, HttpProblem, json } from './problem.js';
import { badRequest, integerIn, percentDecode, Query, revisionOfTag } from './text.js';
import { conditionFailed, type Write } from './writes.js';

export const KEY_PATH = '/v1/kv/';
export const KEY_QUERY_PATH = '/v1/kv';
/**
 * Values are served from the web console's origin, so a browser must never interpret one as a script, style or
 * document.
 */
const NO_CODE = { 'Content-Type': 'application/octet-stream', 'X-Content-Type-Options': 'nosniff' };
const NUMBER_BYTES_MAX = 1_024;

export async function keyRequest(exchange: Exchange): Promise<Answer> {
  switch (exchange.request.method) {
    case 'PUT':
      return put(exchange);
    case 'DELETE':
      return remove(exchange);
    case 'POST':
      return modify(exchange);
    default:
      return get(exchange);
  }
}

/** Returns the key from the path or query, and the other parameters. @throws ERAFT_BAD_REQUEST, ERAFT_OVERLOADED */
function keyOf(exchange: Exchange, known: readonly string[]): { key: Uint8Array; query: Query } {
  const { request } = exchange;
  const inPath =
    request.path === KEY_QUERY_PATH ? undefined : percentDecode(request.path.slice(KEY_PATH.length), 'key');
  const query = new Query(request.query, inPath === undefined ? ['key', ...known] : known);
  const key = inPath ?? query.bytes('key');
  if (key === undefined) throw badRequest('the key is missing; use /v1/kv?key=… or /v1/kv/…');
  demandPlace(exchange, key);
  return { key, query };
}

async function get(exchange: Exchange): Promise<Answer> {
  const { request, served, signal } = exchange;
  const { key, query } = keyOf(exchange, ['consistency', 'minRevision', 'timeout']);
  const minRevision = query.integer('minRevision', 0, Number.MAX_SAFE_INTEGER);
  const entry = await served.kv.getEntry(key, {
    consistency: query.consistency(),
    timeoutMs: timeoutOf(query),
    signal,
    ...(minRevision === undefined ? {} : { minRevision }),
  });
  if (entry === undefined) throw new HttpProblem(404, 'KEY_NOT_FOUND', null, 'key not found');
  const headers = { ETag: `"${entry.revision}"`, ...NO_CODE };
  const known = request.header('if-none-match');
  if (known.split(',').some((tag) => tag.trim() === headers.ETag)) return { status: 304, headers, body: '' };
  return { status: 200, headers, body: entry.value };
}

async function put(exchange: Exchange): Promise<Answer> {
  const { key, query } = keyOf(exchange, ['ttlMs', 'timeout']);
  const operations = [{ put: key, value: exchange.body, ttlMs: ttlOf(query) }];
  return write(exchange, query, { operations, when: conditions(exchange, key) });
}

async function remove(exchange: Exchange): Promise<Answer> {
  const { key, query } = keyOf(exchange, ['timeout']);
  return write(exchange, query, { operations: [{ delete: key }], when: conditions(exchange, key) });
}

async function modify(exchange: Exchange): Promise<Answer> {
  const { key, query } = keyOf(exchange, ['op', 'ttlMs', 'timeout']);
  if (conditions(exchange, key).length > 0)
    throw badRequest('If-Match and If-None-Match are supported only with GET, PUT and DELETE');
  if (query.text('op') === 'touch') return touch(exchange, query, key);
  return write(exchange, query, { operations: [operation(query, key, exchange.body)], when: [] });
}

/** Sets or clears a key's TTL. That is safe to repeat, so it does not use a session. */
async function touch({ request, served, signal }: Exchange, query: Query, key: Uint8Array): Promise<Answer> {
  if (request.header('idempotency-key') !== '') throw badRequest('touch does not accept an Idempotency-Key, because it is safe to retry without one');
  const ttlMs = query.text('ttlMs') === 'never' ? null : query.neededInteger('ttlMs', Number.MAX_SAFE_INTEGER);
  if (await served.kv.touch(key, ttlMs, { timeoutMs: timeoutOf(query), signal })) return json(200, { ok: true });
  throw new HttpProblem(404, 'KEY_NOT_FOUND', 'not-applied', 'key not found');
}

function ttlOf(query: Query): number | undefined {
  return query.integer('ttlMs', 1, Number.MAX_SAFE_INTEGER);
}

function operation(query: Query, key: Uint8Array, body: Uint8Array): Operation {
  const op = query.text('op');
  const ttlMs = ttlOf(query);
  if (op === 'append' && ttlMs !== undefined) throw badRequest('append does not accept ttlMs; the key keeps its current TTL');
  if (op === 'append') return { append: key, value: body };
  if (op !== 'increment') throw badRequest('parameter op must be append, increment or touch');
  if (body.length > NUMBER_BYTES_MAX) throw badRequest('the body of an increment must be an integer');
  const digits = toLatin1(body).trim();
  const max = Number.MAX_SAFE_INTEGER;
  return { increment: key, ttlMs, by: digits === '' ? 1 : integerIn(digits, -max, max, 'the body of an increment') };
}

function conditions({ request }: Exchange, key: Uint8Array): Condition[] {
  const match = request.header('if-match');
  const none = request.header('if-none-match');
  const when: Condition[] = [];
  if (match === '*') when.push({ key, exists: true });
  else if (match !== '') when.push({ key, revision: revisionOfTag(match, 'If-Match') });
  if (none === '*') when.push({ key, exists: false });
  else if (none !== '' && request.method !== 'GET' && request.method !== 'HEAD')
    throw badRequest('If-None-Match must be * when writing');
  return when;
}

async function write(exchange: Exchange, query: Query, request: Write): Promise<Answer> {
  const writer = writerOf(exchange);
  const outcome = await writer(request, { timeoutMs: timeoutOf(query), signal: exchange.signal });
  if (!outcome.ok) throw conditionFailed(412, outcome.failed);
  const { ok: _, ...done } = outcome;
  return json(200, done, { ETag: `"${done.revision}"` });
}

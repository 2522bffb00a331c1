// Translates between workload operations and the HTTP API (docs/reference/http.md).
import { EraftError, isErrorCode, type Outcome } from '../../ts/base/errors.js';
import { readBackupEntries } from './backup-file.js';
import type { HttpRequest, HttpResponse } from './http-exchange.js';
import type { Change, Condition, Input, ObservedEntry, Output } from './linearizability/history.js';
import { ROOT_TOKEN } from './node-options.js';
import { isWorkloadEntry } from './workload.js';

/** Returns the request for an operation, or null if the HTTP API cannot express it. */
export function toHttpRequest(input: Input): HttpRequest | null {
  switch (input.op) {
    case 'get':
      if (isBackup(input)) return buildRequest('GET', '/v1/snapshot', {});
      return input.keys.length === 1
        ? buildRequest('GET', pathOf(input.keys[0] ?? ''), readModeParameters(input))
        : null;
    case 'scan': {
      const { first, end, limit } = input;
      const [reverse, snapshot] = [input.reverse, input.snapshot].map((flag) => (flag === true ? 'true' : undefined));
      return buildRequest('GET', '/v1/scan', { gte: first, lt: end, limit, reverse, snapshot });
    }
    case 'put':
      return buildRequest('PUT', pathOf(input.key), {}, input.value);
    case 'append':
      return buildRequest('POST', pathOf(input.key), { op: 'append' }, input.value);
    case 'increment':
      return buildRequest('POST', pathOf(input.key), { op: 'increment' }, String(input.by));
    case 'delete':
      return buildRequest('DELETE', pathOf(input.key), {});
    case 'deleteRange':
      return null;
    case 'transact':
      return conditionalPut(input.when, input.changes) ?? transaction(input.when, input.changes);
  }
}

/**
 * The HTTP API has no atomic get of several keys. A get of more keys than this is emulated by downloading a backup
 * (`/v1/snapshot`) and looking the keys up in it. A get of 2 to 8 keys cannot be sent over HTTP.
 */
const BACKUP_KEYS_THRESHOLD = 8;

/** Returns whether `input` is a get that is emulated with a backup. */
export function isBackup(input: Input): boolean {
  return input.op === 'get' && input.keys.length > BACKUP_KEYS_THRESHOLD;
}

type QueryParameters = Readonly<Record<string, string | number | undefined>>;

/** Returns a request with the root token. */
export function buildRequest(method: string, path: string, parameters: QueryParameters, body = ''): HttpRequest {
  const defined = Object.entries(parameters).filter(([, value]) => value !== undefined);
  const query = defined.map(([name, value]) => `${name}=${encodeURIComponent(value ?? '')}`).join('&');
  return { method, path, query, headers: { authorization: `Bearer ${ROOT_TOKEN}` }, body };
}

export function pathOf(key: string): string {
  return `/v1/kv/${encodeURIComponent(key)}`;
}

function readModeParameters({
  stale,
  minRevision,
}: {
  stale?: boolean | undefined;
  minRevision?: number | undefined;
}): QueryParameters {
  return { consistency: stale === true ? 'stale' : undefined, minRevision };
}

/**
 * Expresses a transaction as a PUT with an `If-Match` or `If-None-Match` header. Returns null if that is not possible.
 */
function conditionalPut(when: readonly Condition[], changes: readonly Change[]): HttpRequest | null {
  // Requires exactly one condition and one put, both on the same key.
  const [condition, change] = [when[0], changes[0]];
  if (condition === undefined || change === undefined || when.length + changes.length !== 2) return null;
  if (!('put' in change) || change.put !== condition.key) return null;
  const put = buildRequest('PUT', pathOf(change.put), {}, change.value);
  if ('exists' in condition)
    return { ...put, headers: { ...put.headers, [condition.exists ? 'if-match' : 'if-none-match']: '*' } };
  // A key's ETag is its revision (the number of its last write) in quotes. Revision 0 means absent, which has no ETag.
  const hasEtag = 'revision' in condition && condition.revision > 0;
  return hasEtag ? { ...put, headers: { ...put.headers, 'if-match': `"${condition.revision}"` } } : null;
}

function transaction(when: readonly Condition[], ops: readonly Change[]): HttpRequest {
  return buildRequest('POST', '/v1/transact', {}, JSON.stringify({ when, ops }));
}

interface ResponseBody {
  readonly code?: string;
  readonly message?: string;
  /** Whether a failed write is known to be not applied, or may have been applied. */
  readonly outcome?: Outcome | null;
  /** The conditions that did not hold: the index of each, and the current entry of its key. */
  readonly failed?: readonly { readonly index: number; readonly current: ObservedEntry | null }[];
}

/** Returns the operation's output. Throws an `EraftError` if the response reports an error. */
export function parseHttpResponse(input: Input, { status, headers, body }: HttpResponse): Output {
  if (input.op === 'get' && status === 404) return { entries: [null] };
  if (input.op === 'get' && status === 200 && isBackup(input)) {
    const backupEntries = readBackupEntries(body);
    return { entries: input.keys.map((key) => backupEntries.get(key) ?? null) };
  }
  if (input.op === 'get' && status === 200)
    return { entries: [{ value: body.toString(), revision: Number(headers.ETag?.slice(1, -1)) }] };
  if (input.op === 'scan' && status === 200) {
    const lines = body.toString().split('\n').slice(0, -1); // every line ends with a newline
    // Drop the keys that the other workloads write. They are not part of the checked history.
    return { entries: lines.map((line) => JSON.parse(line) as ObservedEntry).filter(isWorkloadEntry) };
  }
  const parsed = JSON.parse(body.toString()) as ResponseBody & Output;
  if (parsed.code === 'CONDITION_FAILED')
    return { failed: parsed.failed?.map(({ index, current }) => ({ index, current })) };
  if (status >= 300) throw errorOfResponse(body.toString());
  const { revision, length, value, results } = parsed;
  return { revision, length, value, results };
}

/**
 * Converts an error response. A code that only the HTTP API uses becomes an `EraftError` code with the same outcome.
 */
export function errorOfResponse(body: string): EraftError {
  const { code, message = '', outcome } = JSON.parse(body) as ResponseBody;
  if (isErrorCode(code)) return new EraftError(code, message, outcome == null ? {} : { outcome });
  return new EraftError(
    outcome === 'not-applied' ? 'ERAFT_BAD_REQUEST' : 'ERAFT_OUTCOME_UNKNOWN',
    `${code}: ${message}`,
  );
}

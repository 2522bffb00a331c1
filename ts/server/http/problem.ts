// Builds HTTP responses. An error response has a JSON body that always contains `code` and `outcome`. The outcome is
// null if there is no write to report on.
import { EraftError, type ErrorCode, errorMessage, type Outcome } from '../../base/errors.js';
import type { ResponseHeaders } from '../backends/backend.js';

/**
 * Error codes that exist only in the HTTP API. For example, a missing key or a failed condition is an error status
 * here, but an ordinary result in the KeyValue API.
 */
export type HttpErrorCode =
  | 'KEY_NOT_FOUND'
  | 'CONDITION_FAILED'
  | 'IDEMPOTENCY_KEY_REUSED'
  | 'PATH_NOT_FOUND'
  | 'METHOD_NOT_ALLOWED'
  | 'REQUEST_TOO_SLOW'
  | 'FORBIDDEN';

export interface HttpResponse {
  readonly status: number;
  readonly headers: ResponseHeaders;
  readonly body: string | Uint8Array;
}

/** An error that a handler throws to respond with a specific HTTP status. */
export class HttpProblem extends Error {
  readonly status: number;
  readonly code: HttpErrorCode;
  readonly outcome: Outcome | null;
  /** Additional fields for the JSON body. */
  readonly extraFields: Readonly<Record<string, unknown>>;
  readonly headers: ResponseHeaders;

  constructor(
    status: number,
    code: HttpErrorCode,
    outcome: Outcome | null,
    message: string,
    extraFields: Readonly<Record<string, unknown>> = {},
    headers: ResponseHeaders = {},
  ) {
    super(message);
    this.status = status;
    this.code = code;
    this.outcome = outcome;
    this.extraFields = extraFields;
    this.headers = headers;
  }
}

const STATUS_BY_CODE: Readonly<Record<ErrorCode, number>> = {
  ERAFT_NOT_LEADER: 503,
  ERAFT_UNAVAILABLE: 503,
  ERAFT_OVERLOADED: 429,
  ERAFT_DISK_FULL: 503,
  ERAFT_TIMEOUT: 504,
  ERAFT_READ_TIMEOUT: 504,
  ERAFT_OUTCOME_UNKNOWN: 504,
  ERAFT_SESSION_EXPIRED: 409,
  ERAFT_SEQUENCE_GAP: 409,
  ERAFT_SNAPSHOT_LOST: 409,
  ERAFT_WRONG_SHARD: 503,
  ERAFT_ABORTED: 503,
  ERAFT_CLOSED: 503,
  ERAFT_HISTORY_LOST: 410,
  ERAFT_LOCK_TAKEN: 409,
  ERAFT_CONFLICT: 409,
  ERAFT_DEADLINE_EXCEEDED: 504,
  ERAFT_DECODE_FAILED: 409,
  ERAFT_LOCK_LOST: 409,
  ERAFT_UNCONFIRMED: 409,
  ERAFT_KEY_EMPTY: 400,
  ERAFT_KEY_TOO_LARGE: 413,
  ERAFT_VALUE_TOO_LARGE: 413,
  ERAFT_BATCH_TOO_LARGE: 413,
  ERAFT_FRAME_TOO_LARGE: 413,
  ERAFT_BAD_REQUEST: 400,
  ERAFT_NESTED_WRITE: 400,
  ERAFT_NEEDS_FORCE: 409,
  ERAFT_NOT_A_NUMBER: 409,
  ERAFT_WRONG_TYPE: 409,
  ERAFT_OUT_OF_RANGE: 409,
  ERAFT_REDIS: 400,
  ERAFT_VERSION: 400,
  ERAFT_WRONG_CLUSTER: 409,
  ERAFT_KEY_LOCKED: 503,
  ERAFT_KEY_QUEUED: 503,
  ERAFT_UNAUTHENTICATED: 401,
  ERAFT_FORBIDDEN: 403,
  ERAFT_TLS: 403,
  ERAFT_CONFIG: 500,
  ERAFT_DATA_LOCKED: 500,
  ERAFT_DATA_MISMATCH: 500,
  ERAFT_DATA_DAMAGED: 500,
  ERAFT_LOG_LOST: 503,
  ERAFT_DATA_VERSION: 500,
  ERAFT_DATA_MISSING: 500,
  ERAFT_IO: 500,
  ERAFT_PORT_IN_USE: 500,
  ERAFT_IDENTITY_MISMATCH: 503,
  ERAFT_DUPLICATE_NODE: 503,
  ERAFT_FAILED: 503,
  ERAFT_CANNOT_APPLY: 503,
};

export const RETRY_AFTER_SECONDS = '1';

/**
 * Returns the response for an error.
 *
 * @param isIdempotent - True if the request had an Idempotency-Key, which makes a retry safe even if the outcome is
 *   unknown.
 */
export function errorResponse(error: unknown, isIdempotent = false): HttpResponse {
  if (error instanceof HttpProblem) {
    const { code, message, outcome, extraFields } = error;
    return jsonResponse(error.status, { code, message, outcome, retryable: false, ...extraFields }, error.headers);
  }
  if (!EraftError.is(error)) return internalErrorResponse(error);
  const status = STATUS_BY_CODE[error.code];
  const shouldRetry = status === 429 || status === 503 || (isIdempotent && status === 504);
  const headers: Record<string, string> = {};
  if (shouldRetry) headers['Retry-After'] = RETRY_AFTER_SECONDS;
  if (status === 401) headers['WWW-Authenticate'] = 'Bearer realm="eraft"';
  // These errors are final, but the Idempotency-Key was not looked up, so an earlier attempt may have been applied.
  const isInDoubt = isIdempotent && error.outcome !== undefined && [401, 403, 500].includes(status);
  const body = {
    code: error.code,
    message: error.message,
    outcome: isInDoubt ? 'unknown' : (error.outcome ?? null),
    retryable: error.retryable || (isIdempotent && shouldRetry),
    leader: error.leader,
    bytes: error.bytes,
    bytesMax: error.bytesMax,
    deletedCount: error.deletedCount,
  };
  return jsonResponse(status, body, headers);
}

/**
 * Returns status 500 for an unexpected exception. Handlers validate their arguments, so it indicates a bug in the
 * server.
 */
function internalErrorResponse(error: unknown): HttpResponse {
  const message = errorMessage(error);
  return jsonResponse(500, { code: 'ERAFT_FAILED', message, outcome: 'unknown', retryable: false });
}

export function jsonResponse(status: number, body: unknown, headers: ResponseHeaders = {}): HttpResponse {
  return {
    status,
    headers: { 'Content-Type': 'application/json', ...headers },
    body: `${JSON.stringify(body)}\n`,
  };
}

export function textResponse(status: number, body: string): HttpResponse {
  return { status, headers: { 'Content-Type': 'text/plain; charset=utf-8' }, body };
}

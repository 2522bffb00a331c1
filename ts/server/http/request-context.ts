// The context that HTTP handlers receive, and helpers that they share.
import type { Bytes } from '../../base/bytes.js';
import { LIMITS } from '../../base/limits.js';
import type { Caller } from '../../kv/auth/access-control.js';
import type { BackendRequest, BackendResponse, ResponseHeaders } from '../backends/backend.js';
import type { ResponseMemory } from '../response-memory.js';
import { type IdempotentWriter, parseIdempotencyKey } from './idempotent-writer.js';
import type { Query } from './parse.js';
import type { HttpResponse } from './problem.js';
import type { Writer } from './writes.js';

const DEFAULT_TIMEOUT_MS = 5_000;
const HTTP_TIMEOUT_MS_MAX = 60_000;

/** One HTTP request and its response. */
export interface RequestContext {
  readonly request: BackendRequest;
  /** The complete request body, which is empty if the request has none. */
  readonly body: Uint8Array;
  readonly response: BackendResponse;
  /** The authenticated client, with its permissions and quotas. */
  readonly caller: Caller;
  /** The server-wide memory limit for responses that clients have not yet read. */
  readonly responseMemory: ResponseMemory;
  /** Aborted when the client disconnects. */
  readonly signal: AbortSignal;
  /** Aborted when the server shuts down. Handlers of endless streams must stop then. */
  readonly closing: AbortSignal;
  /**
   * Throws ERAFT_OVERLOADED if the key's shard has no leader, and over half of the route's limit on concurrent requests
   * is in use. Requests that wait for an election thus leave the other half to other shards.
   */
  rejectIfBusyAndLeaderless(key: Bytes): void;
}

/** Returns the response to send, or undefined if the handler has sent it itself. */
export type Handler = (context: RequestContext) => Promise<HttpResponse | undefined> | HttpResponse;

/** Returns the `timeout` query parameter in milliseconds, or its default. @throws ERAFT_BAD_REQUEST */
export function requestTimeoutMs(query: Query): number {
  return query.integer('timeout', 1, HTTP_TIMEOUT_MS_MAX) ?? DEFAULT_TIMEOUT_MS;
}

/**
 * Returns a writer that deduplicates by the request's Idempotency-Key, or the plain writer if that header is absent.
 *
 * @throws ERAFT_BAD_REQUEST if the header is malformed.
 */
export type WriterSelector = (request: BackendRequest) => Writer;

export function writerSelector(plainWriter: Writer, idempotentWriter: IdempotentWriter): WriterSelector {
  return (request) => {
    const key = parseIdempotencyKey(request.header('idempotency-key'));
    if (key === undefined) return plainWriter;
    return (write, options) => idempotentWriter.write(key, write, options.timeoutMs ?? DEFAULT_TIMEOUT_MS);
  };
}

/** The size limit of a request body that holds one value. */
export const VALUE_BYTES_MAX = LIMITS.valueBytesMax;

/** Writes a chunk of a streamed response, and waits until the client has read enough to accept the next one. */
export async function writeChunk(
  { response, responseMemory, caller }: RequestContext,
  chunk: string | Uint8Array,
): Promise<void> {
  caller.recordBytesSent(chunk.length);
  // As with Node.js streams, `write` returns false if the caller should wait for the buffer to drain.
  if (response.write(chunk)) return;
  // Count the chunk as unread until it is sent. The callback disconnects a stalled client if memory runs out.
  responseMemory.setUnreadBytes(response, chunk.length, () => response.destroy());
  await response.drained();
  responseMemory.setUnreadBytes(response, /* unreadBytes */ 0, () => undefined);
}

/** Responds to a HEAD request for a streamed resource, without reading any data. */
export function sendHeadersOnly({ response }: RequestContext, headers: ResponseHeaders): undefined {
  response.start(200, headers);
  response.end();
}

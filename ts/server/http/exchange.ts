// The context that HTTP handlers receive, and helpers that they share.
import type { Bytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import type { Cluster } from '../../client/admin/cluster.js';
import type { Users } from '../../client/admin/users.js';
import type { KeyValue } from '../../client/key-value.js';
import type { TrendPoint } from '../../doctor/trend.js';
import type { Caller } from '../../kv/access/access.js';
import type { FrontRequest, FrontResponse, ResponseHeaders } from '../fronts/front.js';
import type { ClusterStatus, ServedService } from '../served.js';
import type { Unread } from '../unread.js';
import { type IdempotentWriter, parseIdempotencyKey } from './idempotent-writer.js';
import type { Answer } from './problem.js';
import type { Query } from './text.js';
import type { Writer } from './writes.js';

const DEFAULT_TIMEOUT_MS = 5_000;
const HTTP_TIMEOUT_MS_MAX = 60_000;

/** The services that handlers use. They become available when the node has finished recovering its data. */
export interface Served {
  readonly service: ServedService;
  readonly kv: KeyValue;
  readonly cluster: Cluster;
  readonly users: Users;
  readonly write: Writer;
  readonly idempotent: IdempotentWriter;
  status(): Promise<ClusterStatus>;
  /** Returns the metric samples of the last hour. */
  trend(): readonly TrendPoint[];
  /** Returns the body of /metrics and its content type. */
  metrics(): Promise<{ readonly type: string; readonly text: string }>;
}

/** One HTTP request, with its response and the handler's dependencies. */
export interface Exchange {
  readonly request: FrontRequest;
  /** The complete request body, which is empty if the request has none. */
  readonly body: Uint8Array;
  readonly response: FrontResponse;
  readonly served: Served;
  readonly caller: Caller;
  readonly unread: Unread;
  /** Aborted when the client disconnects. */
  readonly signal: AbortSignal;
  /** Aborted when the server shuts down. Handlers of endless streams must stop then. */
  readonly closing: AbortSignal;
  /** True if more than half of the route's concurrency slots are in use. */
  readonly isCrowded: boolean;
}

/** Returns the response to send, or undefined if the handler has sent it itself. */
export type Handler = (exchange: Exchange) => Promise<Answer | undefined> | Answer;

/** Returns the `timeout` query parameter in milliseconds, or its default. @throws ERAFT_BAD_REQUEST */
export function timeoutOf(query: Query): number {
  return query.integer('timeout', 1, HTTP_TIMEOUT_MS_MAX) ?? DEFAULT_TIMEOUT_MS;
}

/**
 * Throws ERAFT_OVERLOADED if the server is busy and the key's shard has no leader. Requests that wait for an election
 * thus leave half of the concurrency slots to other shards.
 */
export function demandPlace({ isCrowded, served }: Exchange, key: Bytes): void {
  if (!isCrowded || !served.service.isShardLeaderless(key)) return;
  throw new EraftError(
    'ERAFT_OVERLOADED',
    'the shard of this key has no leader, and too many requests are already waiting; retry later',
  );
}

/**
 * Returns a writer that deduplicates by the request's Idempotency-Key, or the plain writer if that header is absent.
 *
 * @throws ERAFT_BAD_REQUEST if the header is malformed.
 */
export function writerOf({ request, served }: Exchange): Writer {
  const key = parseIdempotencyKey(request.header('idempotency-key'));
  if (key === undefined) return served.write;
  return (write, options) => served.idempotent.write(key, write, options.timeoutMs ?? DEFAULT_TIMEOUT_MS);
}

/** The size limit of a request body that holds one value. */
export const VALUE_BYTES_MAX = LIMITS.valueBytesMax;

/** Writes a chunk of a streamed response, and waits until the client has read enough to accept the next one. */
export async function deliver({ response, unread, caller }: Exchange, chunk: string | Uint8Array): Promise<void> {
  caller.recordBytesSent(chunk.length);
  if (response.write(chunk)) return;
  unread.set(response, chunk.length, () => response.destroy());
  await response.drained();
  unread.set(response, 0, () => undefined);
}

/** Responds to a HEAD request for a streamed resource, without reading any data. */
export function headAlone({ response }: Exchange, headers: ResponseHeaders): undefined {
  response.start(200, headers);
  response.end();
}

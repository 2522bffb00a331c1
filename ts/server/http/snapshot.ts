// /v1/snapshot: POST creates a Raft snapshot on this node, and GET streams a backup (docs/snapshot-format.md).
import { now } from '../../base/timers.js';
import { deliver, type Exchange, headAlone, timeoutOf } from './exchange.js';
import { type Answer, json } from './problem.js';
import { Query } from './text.js';

/** The response body of `POST /v1/snapshot`. */
export interface SnapshotFacts {
  readonly id: string;
  readonly index: number;
  readonly term: number;
  readonly bytes: number;
}

/** An arbitrary key. Reading it confirms that a leader is available. */
const NO_KEY = new Uint8Array(1);
const HEADERS = { 'Content-Type': 'application/octet-stream' };

export async function makeSnapshot({ request, served }: Exchange): Promise<Answer> {
  new Query(request.query, []);
  const { id, index, term, bytes } = await served.service.snapshots.compact();
  const facts: SnapshotFacts = { id, index, term, bytes };
  return json(200, facts);
}

/**
 * Streams a backup that contains every write acknowledged before the request, whichever node serves it. The stream
 * starts at once and follows the client's pace, so the client sees progress however large the store is.
 *
 * A failure after the headers were sent aborts the connection, so a response that ends normally is a complete backup.
 */
export async function streamSnapshot(exchange: Exchange): Promise<Answer | undefined> {
  const { request, response, served, signal } = exchange;
  const timeoutMs = timeoutOf(new Query(request.query, ['timeout']));
  const { service } = served;
  await served.kv.get(NO_KEY, { timeoutMs, signal }); // fails before the headers are sent
  if (request.method === 'HEAD') return headAlone(exchange, HEADERS);
  let until = now() + timeoutMs; // limits each wait for an unavailable shard
  for await (const bytes of service.backup(() => !signal.aborted && now() < until)) {
    if (!response.started) response.start(200, HEADERS);
    await deliver(exchange, bytes);
    if (response.aborted) return undefined;
    until = now() + timeoutMs;
  }
  response.end();
  return undefined;
}

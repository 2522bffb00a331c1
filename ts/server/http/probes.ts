// Health, readiness, status and metrics endpoints. They must respond under load, so none waits for the store, and only
// /v1/trend (recent metric samples) is subject to the server's limit on the memory of requests.

import type { NodeView } from '../node-interface.js';
import type { Exchange, HttpContext } from './exchange.js';
import { Query } from './parse.js';
import { type HttpResponse, jsonResponse, RETRY_AFTER_SECONDS, textResponse } from './problem.js';

/**
 * The liveness probe. A node is unhealthy only if it has stopped after a fatal error. `node` is undefined while the
 * node is still recovering its data at startup, which counts as healthy.
 */
export function health(node: NodeView | undefined): HttpResponse {
  return node?.role === 'failed' ? textResponse(503, 'failed\n') : textResponse(200, 'ok\n');
}

/**
 * The readiness probe. It succeeds if the node can serve its users; see ts/kv/status/readiness.ts. With `strict`, the
 * node must also be able to replicate. Other parameters are ignored, because load balancers may add their own.
 */
export function ready(node: NodeView, query: string): HttpResponse {
  const { role, leader } = node;
  const isStrict = !['false', '0', null].includes(new URLSearchParams(query).get('strict'));
  const reason = node.notReadyReason ?? (isStrict ? node.notReplicatingReason : undefined);
  const body = { ready: reason === undefined, role, leader: leader?.id ?? null, reason };
  return body.ready ? jsonResponse(200, body) : jsonResponse(503, body, { 'Retry-After': RETRY_AFTER_SECONDS });
}

/** The response to every readiness probe during the drain period. */
export function stopping({ role, leader }: NodeView): HttpResponse {
  const body = { ready: false, role, leader: leader?.id ?? null, reason: 'this node is stopping' };
  return jsonResponse(503, body, { 'Retry-After': RETRY_AFTER_SECONDS });
}

export async function metrics(_: Exchange, { reports }: HttpContext): Promise<HttpResponse> {
  const body = await reports.metrics();
  return { status: 200, headers: { 'Content-Type': 'text/plain; version=0.0.4; charset=utf-8' }, body };
}

export async function status({ request }: Exchange, { service }: HttpContext): Promise<HttpResponse> {
  const withUsage = new Query(request.query, ['usage']).flag('usage');
  return jsonResponse(200, await service.clusterStatus(/* timeoutMs */ undefined, withUsage));
}

/**
 * Returns the recent metric samples that the web console charts. The query parameter `after`, a time in milliseconds,
 * selects only newer ones.
 */
export async function trend({ request }: Exchange, { reports }: HttpContext): Promise<HttpResponse> {
  const afterMs = new Query(request.query, ['after']).integer('after', 0, Number.MAX_SAFE_INTEGER) ?? 0;
  return jsonResponse(200, await reports.trend(afterMs));
}

// Health, readiness, status and metrics endpoints. They must respond under load, so none waits for the store, and only
// /v1/trend (recent metric samples) is subject to the server's limit on concurrent requests.

import type { TrendPoint } from '../../doctor/trend.js';
import type { NodeView } from '../node-interface.js';
import type { Exchange } from './exchange.js';
import { Query } from './parse.js';
import { type HttpResponse, jsonResponse, textResponse } from './problem.js';

/**
 * The liveness probe. A node is unhealthy only if it has stopped after a fatal error. `node` is undefined while the
 * node is still recovering its data at startup, which counts as healthy.
 */
export function health(node: NodeView | undefined): HttpResponse {
  return node?.role === 'failed' ? textResponse(503, 'failed\n') : textResponse(200, 'ok\n');
}

/** The readiness probe. It succeeds if the node can serve its users; see ts/kv/status/readiness.ts. */
export function ready(node: NodeView): HttpResponse {
  const { role } = node;
  // The leader of the Raft group that stores the cluster's metadata. The id is 0 if no leader is known.
  const { id: metaLeaderId } = node.leader;
  const reason = node.notReadyReason;
  const isReady = reason === undefined;
  return jsonResponse(
    isReady ? 200 : 503,
    { ready: isReady, role, leader: metaLeaderId === 0 ? null : metaLeaderId, reason },
    isReady ? {} : { 'Retry-After': '1' },
  );
}

export function metricsResponse(body: string): HttpResponse {
  return { status: 200, headers: { 'Content-Type': 'text/plain; version=0.0.4; charset=utf-8' }, body };
}

export async function status({ request }: Exchange, node: NodeView): Promise<HttpResponse> {
  const withUsage = new Query(request.query, ['usage']).flag('usage');
  return jsonResponse(200, await node.clusterStatus(/* timeoutMs */ undefined, withUsage));
}

/**
 * Returns the recent metric samples that the web console charts. The query parameter `after`, a time in milliseconds,
 * selects only newer ones.
 */
export function trend({ request }: Exchange, points: readonly TrendPoint[]): HttpResponse {
  const afterMs = new Query(request.query, ['after']).integer('after', 0, Number.MAX_SAFE_INTEGER) ?? 0;
  return jsonResponse(
    200,
    points.filter(({ timeMs }) => timeMs > afterMs),
  );
}

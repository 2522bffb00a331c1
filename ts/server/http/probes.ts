// Health, readiness, status and metrics endpoints. They must respond under load, so none waits for the store, and only
// /v1/trend (recent metric samples) is subject to the server's limit on concurrent requests.

import { Query } from './parse.js';
import { type HttpResponse, jsonResponse, textResponse } from './problem.js';
import type { HttpDeps, RequestContext } from './request-context.js';

/**
 * The liveness probe. A node is unhealthy only if it has stopped after a fatal error. `deps` is undefined while the
 * node is still recovering its data at startup, which counts as healthy.
 */
export function health(deps: HttpDeps | undefined): HttpResponse {
  const role = deps?.service.status().role;
  return role === 'failed' ? textResponse(503, 'failed\n') : textResponse(200, 'ok\n');
}

/** The readiness probe. It succeeds if the node can serve its users; see ts/kv/status/readiness.ts. */
export function ready({ deps }: Pick<RequestContext, 'deps'>): HttpResponse {
  const { role } = deps.service.status();
  // The leader of the Raft group that stores the cluster's metadata. The id is 0 if no leader is known.
  const { id: metaLeaderId } = deps.service.leader;
  const reason = deps.service.notReadyReason;
  const isReady = reason === undefined;
  return jsonResponse(
    isReady ? 200 : 503,
    { ready: isReady, role, leader: metaLeaderId === 0 ? null : metaLeaderId, reason },
    isReady ? {} : { 'Retry-After': '1' },
  );
}

export async function metrics({ deps }: RequestContext): Promise<HttpResponse> {
  return { status: 200, headers: { 'Content-Type': 'text/plain; version=0.0.4; charset=utf-8' }, body: deps.metrics() };
}

export async function status({ request, deps }: RequestContext): Promise<HttpResponse> {
  new Query(request.query, []); // rejects any query parameter
  return jsonResponse(200, await deps.status());
}

/**
 * Returns the recent metric samples that the web console charts. The query parameter `after`, a time in milliseconds,
 * selects only newer ones.
 */
export function trend({ request, deps }: RequestContext): HttpResponse {
  const afterMs = new Query(request.query, ['after']).integer('after', 0, Number.MAX_SAFE_INTEGER) ?? 0;
  return jsonResponse(
    200,
    deps.trend().filter(({ timeMs }) => timeMs > afterMs),
  );
}

// Health, readiness, status and metrics endpoints. They must respond under load, so none waits for the store, and only
// /v1/trend has a concurrency limit.
import type { Exchange, Served } from './exchange.js';
import { type Answer, json, text } from './problem.js';
import { Query } from './text.js';

/** The liveness probe. A node that is still recovering is healthy, and a failed node is not. */
export function health(served: Served | undefined): Answer {
  const role = served?.service.status().role;
  return role === 'failed' ? text(503, 'failed\n') : text(200, 'ok\n');
}

/**
 * The readiness probe. It succeeds if a leader is known and this node is an initialized, working member of the cluster.
 */
export function ready({ served }: Pick<Exchange, 'served'>): Answer {
  const { role } = served.service.status();
  const { id } = served.service.leader;
  const good = served.service.canReachLeader && !['failed', 'unknown', 'blank', 'removed'].includes(role);
  return json(
    good ? 200 : 503,
    { ready: good, role, leader: id === 0 ? null : id },
    good ? {} : { 'Retry-After': '1' },
  );
}

export async function metrics({ served }: Exchange): Promise<Answer> {
  const { type, text: body } = await served.metrics();
  return { status: 200, headers: { 'Content-Type': type }, body };
}

export async function status({ request, served }: Exchange): Promise<Answer> {
  new Query(request.query, []);
  return json(200, await served.status());
}

export function trend({ request, served }: Exchange): Answer {
  const after = new Query(request.query, ['after']).integer('after', 0, Number.MAX_SAFE_INTEGER) ?? 0;
  return json(
    200,
    served.trend().filter(({ timeMs }) => timeMs > after),
  );
}

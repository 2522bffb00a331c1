// GET /v1/events: reads the cluster's event log.
import { EVENT_TYPES, EVENTS_LIMIT, ringOf } from '../../proto/events.js';
import type { Exchange, HttpContext } from './exchange.js';
import { badRequest, Query } from './parse.js';
import { type HttpResponse, jsonResponse } from './problem.js';

export async function listEvents({ request, caller }: Exchange, { service }: HttpContext): Promise<HttpResponse> {
  const query = new Query(request.query, ['limit', 'before', 'type']);
  const limit = query.integer('limit', 1, EVENTS_LIMIT.max);
  const before = query.integer('before', 1, Number.MAX_SAFE_INTEGER);
  const type = query.text('type');
  if (type !== undefined && ringOf(type) < 0) throw badRequest(`type must be one of ${EVENT_TYPES.join(', ')}`);
  return jsonResponse(200, await service.eventLog.list({ limit, before, type }, caller));
}

// /v1/users and /v1/whoami: manages users and their tokens, and identifies the caller.

import type { Users } from '../../client/admin/users.js';
import { LocalTransport } from '../../client/local-transport.js';
import { type Rights, TOKEN_MS_MAX, validateRights } from '../../proto/users.js';
import { type Exchange, type HttpContext, requestTimeoutMs } from './exchange.js';
import { badRequest, Query, rejectParameters } from './parse.js';
import { type HttpResponse, jsonResponse } from './problem.js';

const NO_STORE_HEADERS = { 'Cache-Control': 'no-store' };
/**
 * The additional query parameters for each value of the `op` parameter. `ttlMs` is the new token's lifetime, `retireMs`
 * makes the user's other tokens expire within that time, and `id` is the token to revoke.
 */
const PARAMETERS_BY_OP = new Map([
  ['issue', ['ttlMs', 'retireMs']],
  ['revoke', ['id']],
]);

export function whoami({ request, caller }: Exchange): HttpResponse {
  rejectParameters(request.query);
  return jsonResponse(200, caller.whoami, NO_STORE_HEADERS);
}

export async function listUsers({ request, signal }: Exchange, { kv }: HttpContext): Promise<HttpResponse> {
  const timeoutMs = requestTimeoutMs(new Query(request.query, ['timeout']));
  return jsonResponse(200, await kv.users.list({ timeoutMs, signal }), NO_STORE_HEADERS);
}

/**
 * Adds, updates or removes a user, or issues or revokes a token. It uses a temporary in-process client whose requests
 * carry the caller's identity. The key-value service can thus check the caller's permissions again when it makes the
 * change.
 */
export async function changeUsers(exchange: Exchange, { service, openClient }: HttpContext): Promise<HttpResponse> {
  const { caller } = exchange;
  const transport = new LocalTransport({
    get isStopped() {
      return service.isStopped === true;
    },
    handle: (frame, requester) => service.handle(frame, Object.assign(requester, { caller })),
    release: (requester) => service.release?.(requester),
  });
  await using callerKv = openClient(transport);
  return await applyUserChange(callerKv.users, exchange);
}

async function applyUserChange(users: Users, { request, body, signal }: Exchange): Promise<HttpResponse> {
  const op = new URLSearchParams(request.query).get('op') ?? '';
  const query = new Query(request.query, ['op', 'name', 'timeout', ...(PARAMETERS_BY_OP.get(op) ?? [])]);
  const options = { timeoutMs: requestTimeoutMs(query), signal };
  const name = query.text('name') ?? '';
  if (op === 'add' || op === 'update') return jsonResponse(200, await users[op](name, parseRights(body), options));
  if (body.length > 0)
    throw badRequest('only add and update accept a request body; the other operations use query parameters');
  if (op === 'issue') {
    const [ttlMs, retireMs] = [query.integer('ttlMs', 1, TOKEN_MS_MAX), query.integer('retireMs', 0, TOKEN_MS_MAX)];
    return jsonResponse(200, await users.issue(name, { ...options, ttlMs, retireMs }), NO_STORE_HEADERS);
  }
  if (op === 'remove') await users.remove(name, options);
  else if (op === 'revoke') await users.revoke(name, query.text('id') ?? '', options);
  else if (op === 'confirm') await users.confirm(options);
  else throw badRequest('op must be add, update, remove, issue, revoke or confirm');
  return jsonResponse(200, { ok: true });
}

/**
 * Parses a request body as a user's access rights.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function parseRights(body: Uint8Array): Partial<Rights> {
  try {
    return validateRights(JSON.parse(Buffer.from(body).toString()));
  } catch (error) {
    throw error instanceof SyntaxError
      ? badRequest('the body must be a JSON object of rights, such as {"read":["a/"]}')
      : error;
  }
}

// /v1/users and /v1/whoami: manages users and their tokens, and identifies the caller.

import type { Users } from '../../client/admin/users.js';
import { KeyValueClient } from '../../client/linked-key-value.js';
import { LocalTransport } from '../../client/local-link.js';
import { validateRights, type Rights, TOKEN_MS_MAX } from '../../proto/users.js';
import { type Exchange, timeoutOf } from './exchange.js';
import { type Answer, json } from './problem.js';
import { badRequest, Query } from './text.js';

const PRIVATE = { 'Cache-Control': 'no-store' };
const PARAMETERS = new Map([
  ['issue', ['ttlMs', 'retireMs']],
  ['revoke', ['id']],
]);

export function whoami({ request, caller }: Exchange): Answer {
  new Query(request.query, []);
  return json(200, caller.whoami, PRIVATE);
}

export async function listUsers({ request, served, signal }: Exchange): Promise<Answer> {
  const timeoutMs = timeoutOf(new Query(request.query, ['timeout']));
  return json(200, await served.users.list({ timeoutMs, signal }), PRIVATE);
}

/**
 * Sends the change over a transport that carries the caller's identity, so that the service can authorize it again when
 * it is made.
 */
export async function changeUsers(exchange: Exchange): Promise<Answer> {
  const { served, caller } = exchange;
  const link = new LocalTransport({
    handle: (frame, from) => served.service.handle(frame, Object.assign(from, { caller })),
  });
  await using own = new KeyValueClient({ transport: link });
  return await change(own.users, exchange);
}

async function change(users: Users, { request, body, signal }: Exchange): Promise<Answer> {
  const op = new URLSearchParams(request.query).get('op') ?? '';
  const query = new Query(request.query, ['op', 'name', 'timeout', ...(PARAMETERS.get(op) ?? [])]);
  const options = { timeoutMs: timeoutOf(query), signal };
  const name = query.text('name') ?? '';
  if (op === 'add' || op === 'update') return json(200, await users[op](name, rightsOf(body), options));
  if (body.length > 0) throw badRequest('only add and update accept a request body; the other operations use query parameters');
  if (op === 'issue') {
    const [ttlMs, retireMs] = [query.integer('ttlMs', 1, TOKEN_MS_MAX), query.integer('retireMs', 0, TOKEN_MS_MAX)];
    return json(200, await users.issue(name, { ...options, ttlMs, retireMs }), PRIVATE);
  }
  if (op === 'remove') await users.remove(name, options);
  else if (op === 'revoke') await users.revoke(name, query.text('id') ?? '', options);
  else throw badRequest('op must be add, update, remove, issue or revoke');
  return json(200, { ok: true });
}

/** @throws ERAFT_BAD_REQUEST */
export function rightsOf(body: Uint8Array): Partial<Rights> {
  try {
    return validateRights(JSON.parse(Buffer.from(body).toString()));
  } catch (error) {
    throw error instanceof SyntaxError
      ? badRequest('the body must be a JSON object of rights, such as {"read":["a/"]}')
      : error;
  }
}

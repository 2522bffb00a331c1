// Audit logging for administrative HTTP requests. An action has the same name in the audit log whether it arrives over
// HTTP or over the binary protocol (ts/kv/auth/frame-auditor.ts).
import { EraftError } from '../../base/errors.js';
import type { AuditAction } from '../../kv/auth/audit.js';
import type { Exchange, RouteHandler } from './exchange.js';
import { parseRights } from './users.js';

/**
 * The query parameters that are logged. Any others could contain a secret that was pasted by mistake.
 * docs/reference/http.md describes the requests that use them.
 */
const AUDITED_PARAMETERS = [
  'id',
  'by',
  'count',
  'key',
  'node',
  'nodes',
  'force',
  'size',
  'load',
  'ms',
  'name',
  'ttlMs',
  'retireMs',
  'from',
  'unrestricted',
  'restricted',
  'fullEveryMs',
  'retentionMs',
];
/**
 * Matches the id of a node, shard or access token. An `id` parameter of any other form is not logged, because users may
 * pass the secret token instead of its id by mistake.
 */
const ID_PATTERN = /^[0-9a-f]{1,12}$/;
const VALUE_LENGTH_MAX = 256;

/**
 * Wraps `handler` so that each request is written to the audit log.
 *
 * @param actionName - The name in the log. If the request selects an operation with the `op` query parameter, the name
 *   becomes `<actionName>.<op>`.
 */
export function audited(actionName: string, handler: RouteHandler): RouteHandler {
  return async (exchange, context) => {
    const logOutcome = exchange.caller.beginAudit(auditActionOf(actionName, exchange));
    try {
      const response = await handler(exchange, context);
      logOutcome('ok');
      return response;
    } catch (error) {
      // After a client disconnect (ERAFT_ABORTED) or an unexpected exception, the outcome is unknown: the action may
      // still have taken effect.
      logOutcome(EraftError.is(error) && error.code !== 'ERAFT_ABORTED' ? error.code : 'unknown');
      throw error;
    }
  };
}

/**
 * Describes the request for the audit log. Text that looks like an access token (`eraft_` and 43 characters) is
 * redacted.
 */
function auditActionOf(actionName: string, { request, body }: Exchange): AuditAction {
  const query = new URLSearchParams(request.query);
  const op = query.get('op') ?? '';
  const parameters = [...query].filter(
    ([name, text]) => AUDITED_PARAMETERS.includes(name) && (name !== 'id' || ID_PATTERN.test(text)),
  );
  const redacted = parameters.map(([name, text]) => [
    name,
    text.replaceAll(/eraft_[\w-]{43}/g, '…').slice(0, VALUE_LENGTH_MAX),
  ]);
  // Among audited requests, only those that add or update a user have a body. It lists the user's access rights.
  const details = { ...Object.fromEntries(redacted), ...(body.length > 0 && { rights: parseRights(body) }) };
  return { action: /^[a-z]{1,16}$/i.test(op) ? `${actionName}.${op}` : actionName, details };
}

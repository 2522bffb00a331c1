// Audit logging for administrative HTTP requests. Action names match those of frames (ts/kv/auth/frame-auditor.ts).
import { EraftError } from '../../base/errors.js';
import type { AuditAction } from '../../kv/auth/audit.js';
import type { Handler, RequestContext } from './request-context.js';
import { parseRights } from './users.js';

/** Other parameters are not logged. The handlers reject them, and they could contain a misplaced secret. */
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
  'name',
  'ttlMs',
  'retireMs',
];
/**
 * Matches the id of a node, shard or token. Other values are not logged, because users may pass the token itself by
 * mistake.
 */
const ID_PATTERN = /^[0-9a-f]{1,12}$/;
const VALUE_LENGTH_MAX = 256;

/**
 * Wraps `handler` so that each request is written to the audit log.
 *
 * @param subject - The action name. The request's `op` parameter, if any, is appended to it.
 */
export function audited(subject: string, handler: Handler): Handler {
  return async (exchange) => {
    const logOutcome = exchange.caller.beginAudit(auditActionOf(subject, exchange));
    try {
      const response = await handler(exchange);
      logOutcome('ok');
      return response;
    } catch (error) {
      logOutcome(EraftError.is(error) && error.code !== 'ERAFT_ABORTED' ? error.code : 'unknown');
      throw error;
    }
  };
}

function auditActionOf(subject: string, { request, body }: RequestContext): AuditAction {
  const query = new URLSearchParams(request.query);
  const op = query.get('op') ?? '';
  const parameters = [...query].filter(
    ([name, text]) => AUDITED_PARAMETERS.includes(name) && (name !== 'id' || ID_PATTERN.test(text)),
  );
  const redacted = parameters.map(([name, text]) => [
    name,
    text.replaceAll(/eraft_[\w-]{43}/g, '…').slice(0, VALUE_LENGTH_MAX),
  ]);
  const details = { ...Object.fromEntries(redacted), ...(body.length > 0 && { rights: parseRights(body) }) };
  return { action: /^[a-z]{1,16}$/.test(op) ? `${subject}.${op}` : subject, details };
}

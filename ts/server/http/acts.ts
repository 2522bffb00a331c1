// Audit logging for administrative HTTP requests. Action names match those of frames (ts/kv/access/frame-acts.ts).
import { EraftError } from '../../base/errors.js';
import type { AuditAction } from '../../kv/access/audit.js';
import type { Exchange, Handler } from './exchange.js';
import { rightsOf } from './users.js';

/** Other parameters are not logged. The handlers reject them, and they could contain a misplaced secret. */
const PARAMETERS = ['id', 'by', 'count', 'key', 'node', 'nodes', 'force', 'size', 'load', 'name', 'ttlMs', 'retireMs'];
/**
 * Matches the id of a node, shard or token. Other values are not logged, because users may pass the token itself by
 * mistake.
 */
const ID = /^[0-9a-f]{1,12}$/;
const SHOWN_MAX = 256;

/**
 * Wraps `handler` so that each request is written to the audit log.
 *
 * @param subject - The action name. The request's `op` parameter, if any, is appended to it.
 */
export function audited(subject: string, handler: Handler): Handler {
  return async (exchange) => {
    const tell = exchange.caller.beginAudit(actOf(subject, exchange));
    try {
      const answer = await handler(exchange);
      tell('ok');
      return answer;
    } catch (error) {
      tell(EraftError.is(error) && error.code !== 'ERAFT_ABORTED' ? error.code : 'unknown');
      throw error;
    }
  };
}

function actOf(subject: string, { request, body }: Exchange): AuditAction {
  const query = new URLSearchParams(request.query);
  const op = query.get('op') ?? '';
  const given = [...query].filter(([name, text]) => PARAMETERS.includes(name) && (name !== 'id' || ID.test(text)));
  const shown = given.map(([name, text]) => [name, text.replaceAll(/eraft_[\w-]{43}/g, '…').slice(0, SHOWN_MAX)]);
  const details = { ...Object.fromEntries(shown), ...(body.length > 0 && { rights: rightsOf(body) }) };
  return { action: /^[a-z]{1,16}$/.test(op) ? `${subject}.${op}` : subject, details };
}

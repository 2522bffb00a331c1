// The audit log: administrative actions and denied requests.
import type { Clock } from '../../base/clock.js';
import type { EraftError } from '../../base/errors.js';
import { AUDIT_MESSAGE, type Logger } from '../../base/logger.js';
import { auditEvent, type NewEvent, type RecordEvent } from '../events/event.js';

export interface AuditActor {
  readonly user?: string;
  /** The id of the access token with which the user authenticated. It is not the secret. */
  readonly tokenId?: string | undefined;
  /** The protocol over which the request arrived, such as HTTP or Redis. */
  readonly protocol: string;
  /** The caller's network address. */
  readonly remote: string | undefined;
}

export interface AuditAction {
  /** The name of the action, such as `users.add`, `nodes.remove` or `backup`. */
  readonly action: string;
  /** The parameters of the request, without secrets. */
  readonly details?: object;
}

/** Denials are rate-limited in the log, because unauthenticated clients can cause them. */
const DENIALS_LOGGED_PER_SECOND_MAX = 10;

export class AuditLog {
  readonly #logger: Logger;
  readonly #clock: Clock;
  readonly #record: RecordEvent | undefined;
  #currentSecond = 0;
  #denialsThisSecond = 0;
  /** The denials that were not logged. The next logged denial reports their number. */
  #suppressedCount = 0;

  constructor(logger: Logger, clock: Clock, record?: RecordEvent) {
    this.#record = record;
    this.#logger = logger;
    this.#clock = clock;
  }

  /** @param outcome - `ok`, an error code, or `unknown` if the action may or may not have taken effect. */
  logAction(actor: AuditActor, action: AuditAction, outcome: string): void {
    this.#logger.info(AUDIT_MESSAGE, withoutUndefined({ ...action, outcome, ...actor }));
    const event = auditEvent(action.action, action.details, outcome);
    if (event !== undefined) this.recordEvent(actor, event);
  }

  recordEvent({ user, protocol, remote }: AuditActor, event: NewEvent): void {
    const client = `${protocol} client${remote === undefined ? '' : ` ${remote}`}`;
    this.#record?.({ ...event, user, detail: event.detail === undefined ? client : `${event.detail}, ${client}` });
  }

  logDenial(actor: AuditActor, { code, message }: EraftError): void {
    const second = Math.floor(this.#clock.now() / 1000);
    this.#denialsThisSecond = second === this.#currentSecond ? this.#denialsThisSecond + 1 : 1;
    this.#currentSecond = second;
    if (this.#denialsThisSecond > DENIALS_LOGGED_PER_SECOND_MAX) {
      this.#suppressedCount++;
      return;
    }
    this.#logger.warn(
      'access denied',
      withoutUndefined({ code, reason: message, ...actor, suppressed: this.#suppressedCount || undefined }),
    );
    this.#suppressedCount = 0;
  }
}

function withoutUndefined(fields: object): Record<string, unknown> {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined));
}

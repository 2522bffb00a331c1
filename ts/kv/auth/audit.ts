// The audit log: administrative actions, range deletions and denied requests.
import type { Clock } from '../../base/clock.js';
import type { EraftError } from '../../base/errors.js';
import { AUDIT_MESSAGE, type Logger } from '../../base/logger.js';
import { withoutUndefined } from '../../base/objects.js';
import { auditEvent, type NewEvent, type RecordEvent } from '../events/event.js';
import { LARGE_DELETION_KEYS } from '../events/event-buffer.js';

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

const LIMITED_LINES_PER_SECOND_MAX = 10;

/**
 * Limits the rate of one kind of audit line. The general rate limit of the CLI's logger exempts all audit lines,
 * because most kinds must never be dropped.
 */
class LineLimiter {
  readonly #clock: Clock;
  #currentSecond = 0;
  #linesThisSecond = 0;
  #suppressedCount = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Calls `log` unless the limit is reached. It receives the number of lines suppressed since the last one, if any. */
  run(log: (suppressed: number | undefined) => void): void {
    const second = Math.floor(this.#clock.now() / 1000);
    this.#linesThisSecond = second === this.#currentSecond ? this.#linesThisSecond + 1 : 1;
    this.#currentSecond = second;
    if (this.#linesThisSecond > LIMITED_LINES_PER_SECOND_MAX) {
      this.#suppressedCount++;
      return;
    }
    log(this.#suppressedCount || undefined);
    this.#suppressedCount = 0;
  }
}

export class AuditLog {
  readonly #logger: Logger;
  readonly #record: RecordEvent | undefined;
  /** Denials are limited because unauthenticated clients can cause them. */
  readonly #denials: LineLimiter;
  /** Applications may delete small ranges as often as they write, which must not displace other audit lines. */
  readonly #smallDeletions: LineLimiter;
  /** A deletion with an unknown outcome may have been large, so small ones must not use up its limit. */
  readonly #unknownDeletions: LineLimiter;

  constructor(logger: Logger, clock: Clock, record?: RecordEvent) {
    this.#record = record;
    this.#logger = logger;
    this.#denials = new LineLimiter(clock);
    this.#smallDeletions = new LineLimiter(clock);
    this.#unknownDeletions = new LineLimiter(clock);
  }

  /** @param outcome - `ok`, an error code, or `unknown` if the action may or may not have taken effect. */
  logAction(actor: AuditActor, action: AuditAction, outcome: string): void {
    this.#logger.info(AUDIT_MESSAGE, withoutUndefined({ ...action, outcome, ...actor }));
    const event = auditEvent(action.action, action.details, outcome);
    if (event !== undefined) this.recordEvent(actor, event);
  }

  /** Adds an event to the event log. That log keeps only recent events, so a range deletion also gets an audit line. */
  recordEvent(actor: AuditActor, event: NewEvent): void {
    if (event.type === 'range-deletion') this.#logRangeDeletion(actor, event);
    const { user, protocol, remote } = actor;
    const client = `${protocol} client${remote === undefined ? '' : ` ${remote}`}`;
    this.#record?.({ ...event, user, detail: event.detail === undefined ? client : `${event.detail}, ${client}` });
  }

  /** The line omits the bounds of the range, because keys must not be logged. */
  #logRangeDeletion(actor: AuditActor, { deletedCount, shard }: NewEvent): void {
    const log = (suppressed?: number): void => {
      const details = withoutUndefined({ deletedCount, shard });
      const outcome = deletedCount === undefined ? 'unknown' : 'ok';
      const fields = { action: 'keys.deleteRange', details, outcome, ...actor, suppressed };
      this.#logger.info(AUDIT_MESSAGE, withoutUndefined(fields));
    };
    if (deletedCount === undefined) this.#unknownDeletions.run(log);
    else if (deletedCount >= LARGE_DELETION_KEYS) log();
    else this.#smallDeletions.run(log);
  }

  logDenial(actor: AuditActor, { code, message }: EraftError): void {
    this.#denials.run((suppressed) =>
      this.#logger.warn('access denied', withoutUndefined({ code, reason: message, ...actor, suppressed })),
    );
  }
}

// The audit log: administrative actions and denied requests.
import type { Clock } from '../../base/clock.js';
import type { EraftError } from '../../base/errors.js';
import { AUDIT, type Logger } from '../../base/logger.js';

export interface Who {
  readonly user?: string;
  readonly tokenId?: string | undefined;
  readonly door: string;
  readonly remote: string | undefined;
}

export interface Act {
  /** The name of the action, such as `users.add`, `nodes.remove` or `backup`. */
  readonly act: string;
  /** The parameters of the request, without secrets. */
  readonly details?: object;
}

/** Denials are rate-limited in the log, because unauthenticated clients can cause them. */
const REFUSALS_PER_SECOND_MAX = 10;

export class Audit {
  readonly #logger: Logger;
  readonly #clock: Clock;
  #second = 0;
  #refusals = 0;
  #leftOut = 0;

  constructor(logger: Logger, clock: Clock) {
    this.#logger = logger;
    this.#clock = clock;
  }

  acted(who: Who, act: Act, outcome: string): void {
    this.#logger.info(AUDIT, known({ ...act, outcome, ...who }));
  }

  refused(who: Who, { code, message }: EraftError): void {
    const second = Math.floor(this.#clock.now() / 1000);
    this.#refusals = second === this.#second ? this.#refusals + 1 : 1;
    this.#second = second;
    if (this.#refusals > REFUSALS_PER_SECOND_MAX) {
      this.#leftOut++;
      return;
    }
    this.#logger.warn('access denied', known({ code, why: message, ...who, leftOut: this.#leftOut || undefined }));
    this.#leftOut = 0;
  }
}

function known(fields: object): Record<string, unknown> {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined));
}

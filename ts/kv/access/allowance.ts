// Per-user limits on one node, summed over all of the user's connections.
import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import type { UserLimits } from '../../proto/users.js';

const RATES = ['requestsPerSecond', 'bytesPerSecond'] as const;
type Held = 'connections' | 'watches';

/**
 * A user's rate limits and resource limits. A request is admitted while any of the current second's budget remains, and
 * may overdraw it. So no request is too large to be served eventually.
 */
export class Allowance {
  readonly #name: string;
  readonly #limits: UserLimits;
  readonly #clock: Clock;
  readonly #used = { requestsPerSecond: 0, bytesPerSecond: 0, connections: 0, watches: 0 };
  #at: number;

  constructor(name: string, limits: UserLimits, clock: Clock) {
    this.#name = name;
    this.#limits = limits;
    this.#clock = clock;
    this.#at = clock.now();
  }

  /** Refills the rate budgets. Returns ERAFT_OVERLOADED if one of them is exhausted. */
  refusal(): EraftError | undefined {
    const now = this.#clock.now();
    const seconds = (now - this.#at) / 1000;
    this.#at = now;
    for (const rate of RATES) this.#used[rate] = Math.max(0, this.#used[rate] - seconds * (this.#limits[rate] ?? 0));
    return this.refusalOf('requestsPerSecond', 1) ?? this.refusalOf('bytesPerSecond', 1);
  }

  refusalOf(what: keyof UserLimits, more: number): EraftError | undefined {
    const limit = this.#limits[what];
    if (limit === undefined || this.#used[what] + more <= limit) return undefined;
    return new EraftError('ERAFT_OVERLOADED', `${this.#name} has reached a quota on this node: ${what} is limited to ${limit}`);
  }

  spend(requests: number, bytes: number): void {
    this.#used.requestsPerSecond += requests;
    this.#used.bytesPerSecond += bytes;
  }

  /** @param delta - Positive to acquire resources, negative to release them. */
  hold(what: Held, count: number): void {
    this.#used[what] += count;
  }
}

/**
 * Tracks one user's use of the resource pools that all users of a node share. A user may hold at most three times the
 * amount that remains free, so capacity is always left for other users.
 */
export class Share {
  readonly #taken = new Map<object, number>();

  /** Returns how much of `pool` must remain free, given this user's current usage. */
  reserveOf(pool: object): number {
    return (this.#taken.get(pool) ?? 0) / 3;
  }

  /** @param delta - Positive to acquire resources, negative to release them. */
  take(pool: object, amount: number): void {
    this.#taken.set(pool, (this.#taken.get(pool) ?? 0) + amount);
  }
}

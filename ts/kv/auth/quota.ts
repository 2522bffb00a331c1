// Per-user limits on one node, summed over all of the user's connections.
import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { KiB, MiB } from '../../base/limits.js';
import type { UserLimits } from '../../proto/users.js';

const RATES = ['requestsPerSecond', 'bytesPerSecond'] as const;
type CountedResource = 'connections' | 'watches';

/**
 * This much work counts as one request. Work has the unit of the state machine's cost budget, the cost of copying one
 * byte (native/core/src/store/apply/cost.rs).
 */
export const WORK_PER_REQUEST = 64 * KiB;
/** The work of scanning one key, as the state machine counts it. */
export const KEY_WORK = 256;
/** The default cost budget of a restricted user, which takes about 0.1 s to use up. */
export const SCRIPT_WORK_MAX = 64 * MiB;
/** A user's share of the state machine: about 40% of its time. */
const WORK_PER_MS = (256 * MiB) / 1000;
/** A user may be ahead of that share by this much. */
const WORK_BURST_MS = 200;
/** Beyond this delay, unknown work is not charged, because an outage leaves the work of many requests unknown. */
const UNKNOWN_WORK_DELAY_MS = 5_000;

/** The user has reached one of its own limits, whatever the load of the node. */
export class QuotaError extends EraftError {
  constructor(message: string) {
    super('ERAFT_OVERLOADED', message);
  }
}

/**
 * A user's rate limits and resource limits. Each rate is a token bucket that holds one second's worth of its limit. A
 * request of any size is admitted while the bucket is not empty. It may overdraw the bucket, so that even a request
 * larger than the limit is served eventually.
 */
export class Quota {
  readonly #userName: string;
  readonly #limits: UserLimits;
  readonly #clock: Clock;
  /** For a rate, the tokens taken from its bucket and not yet refilled. Otherwise, the number currently open. */
  readonly #used = { requestsPerSecond: 0, bytesPerSecond: 0, connections: 0, watches: 0 };
  #refilledAt: number;

  constructor(name: string, limits: UserLimits, clock: Clock) {
    this.#userName = name;
    this.#limits = limits;
    this.#clock = clock;
    this.#refilledAt = clock.now();
  }

  /**
   * Refills the buckets for the time that has passed. Returns ERAFT_OVERLOADED if one of them has less than one token
   * left.
   */
  checkRates(): EraftError | undefined {
    const now = this.#clock.now();
    const seconds = (now - this.#refilledAt) / 1000;
    this.#refilledAt = now;
    for (const rate of RATES) this.#used[rate] = Math.max(0, this.#used[rate] - seconds * (this.#limits[rate] ?? 0));
    return this.checkLimit('requestsPerSecond', 1) ?? this.checkLimit('bytesPerSecond', 1);
  }

  /** Returns ERAFT_OVERLOADED if `additional` more units would exceed the limit. */
  checkLimit(resource: keyof UserLimits, additional: number): EraftError | undefined {
    const limit = this.#limits[resource];
    if (limit === undefined || this.#used[resource] + additional <= limit) return undefined;
    return new QuotaError(`${this.#userName} has reached a quota on this node: ${resource} is limited to ${limit}`);
  }

  charge(requests: number, bytes: number): void {
    this.#used.requestsPerSecond += requests;
    this.#used.bytesPerSecond += bytes;
  }

  /** @param delta - Positive to acquire resources, negative to release them. */
  adjustCount(resource: CountedResource, delta: number): void {
    this.#used[resource] += delta;
  }
}

/** One user's share of the state machine's time. The object also identifies the user in each `Pool`. */
export class FairShare {
  readonly #clock: Clock;
  readonly #costBudget: () => number;
  /** The time at which the user's share will have covered all work so far. */
  #workCoveredAt = 0;

  /** @param costBudget - Returns the cluster's current cost budget of restricted users. */
  constructor(clock: Clock, costBudget = () => SCRIPT_WORK_MAX) {
    this.#costBudget = costBudget;
    this.#clock = clock;
  }

  /** How long the user's next request must wait, because earlier ones did more than their share of work. */
  get workDelayMs(): number {
    return Math.max(0, this.#workCoveredAt - this.#clock.now() - WORK_BURST_MS);
  }

  chargeWork(work: number): void {
    this.#workCoveredAt = Math.max(this.#workCoveredAt, this.#clock.now()) + work / WORK_PER_MS;
  }

  /** Charges a whole cost budget for each batch whose work will never be known. */
  chargeUnknownWork(batchCount = 1): void {
    for (let i = 0; i < batchCount && this.workDelayMs < UNKNOWN_WORK_DELAY_MS; i++)
      this.chargeWork(this.#costBudget());
  }
}

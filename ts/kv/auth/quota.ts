// The three limits on what one user takes from a node: `Quota` enforces the limits that an administrator has set,
// `FairShare` paces the user's work in the state machine, and `Slots` divides connections and requests among users.
//
// All three count in shared memory (`UserUsage`), so they cover the user's connections on all listener threads. A limit
// is checked before it is charged, so each further thread can exceed it by one request at a time.
import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { KiB, MiB } from '../../base/limits.js';
import { leavesEnoughFree } from '../../base/pool.js';
import { type SharedNumber, sharedNumbers } from '../../base/shared-numbers.js';
import { DEFAULT_COST_BUDGETS } from '../../proto/cost-budgets.js';
import type { UserLimits } from '../../proto/users.js';

const RATES = ['requestsPerSecond', 'bytesPerSecond'] as const;
type Rate = (typeof RATES)[number];
type CountedResource = 'connections' | 'watches';

/** What a node has a limited number of, and shares fairly among its users; see `Slots`. */
export const SLOT_KINDS = [
  'webSocketCallers',
  'redisCallers',
  'httpDownloads',
  'httpWatches',
  'httpLockWaiters',
  'httpUserRequests',
] as const;
export type SlotKind = (typeof SLOT_KINDS)[number];

/**
 * Returns one user's counters, in `memory` if another thread has created them. `blockingWatches` counts the watches of
 * the user's blocked Redis clients (ts/redis/listener/wait-queues.ts).
 */
export const userUsage = (memory?: SharedArrayBuffer) =>
  sharedNumbers([...RATES, 'connections', 'watches', 'blockingWatches', 'workCoveredAt', ...SLOT_KINDS], memory);
export type UserUsage = ReturnType<typeof userUsage>;

/** Keeps rounding errors from costing a whole token. */
const TOLERANCE = 1e-3;

/**
 * This much work counts as one request. Work has the unit of the state machine's cost budget, the cost of copying one
 * byte (native/core/src/store/apply/cost.rs).
 */
export const WORK_PER_REQUEST = 64 * KiB;
/** The work of scanning one key, as the state machine counts it. */
export const KEY_WORK = 256;
/** The default cost budget of a restricted user, which takes about 0.1 s to use up. */
export const SCRIPT_WORK_MAX = DEFAULT_COST_BUDGETS.restricted;
/** A user's share of the state machine: about 40% of its time. */
export const WORK_PER_MS = (256 * MiB) / 1000;
/** A user is delayed only once its work exceeds `WORK_PER_MS` by this many milliseconds' worth. */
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
  /**
   * For a rate, the value that `#refilledTokens` will have when the bucket is full again, as in the generic cell rate
   * algorithm. Otherwise, the number currently open.
   */
  readonly #usage: UserUsage;

  constructor(name: string, limits: UserLimits, clock: Clock, usage = userUsage()) {
    this.#userName = name;
    this.#limits = limits;
    this.#clock = clock;
    this.#usage = usage;
  }

  /** Returns ERAFT_OVERLOADED if one of the buckets has less than one token left. */
  checkRates(): EraftError | undefined {
    return this.checkLimit('requestsPerSecond', 1) ?? this.checkLimit('bytesPerSecond', 1);
  }

  /** Returns ERAFT_OVERLOADED if `additional` more units would exceed the limit. */
  checkLimit(resource: keyof UserLimits, additional: number): EraftError | undefined {
    const limit = this.#limits[resource];
    if (limit === undefined) return undefined;
    const refilled = resource === 'connections' || resource === 'watches' ? 0 : this.#refilledTokens(limit);
    if (Math.max(0, this.#usage[resource].value - refilled) + additional <= limit + TOLERANCE) return undefined;
    return new QuotaError(`${this.#userName} has reached a quota on this node: ${resource} is limited to ${limit}`);
  }

  charge(requests: number, bytes: number): void {
    this.#takeTokens('requestsPerSecond', requests);
    this.#takeTokens('bytesPerSecond', bytes);
  }

  /** @param delta - Positive to acquire resources, negative to release them. */
  adjustCount(resource: CountedResource, delta: number): void {
    if (delta !== 0 && this.#limits[resource] !== undefined) this.#usage[resource].add(delta);
  }

  #takeTokens(rate: Rate, count: number): void {
    const limit = this.#limits[rate];
    if (limit === undefined || count === 0) return;
    const refilled = this.#refilledTokens(limit);
    this.#usage[rate].update((fullAt) => Math.max(fullAt, refilled) + count);
  }

  /** Returns the number of tokens that a bucket has received since the clock's origin. */
  #refilledTokens(perSecond: number): number {
    return (this.#clock.now() * perSecond) / 1000;
  }
}

/** One user's share of the state machine's time. The object also identifies the user in each `Pool`. */
export class FairShare {
  /** `workCoveredAt` is the time at which the user's share will have covered all work so far. */
  readonly usage: UserUsage;
  readonly #clock: Clock;
  readonly #costBudget: () => number;

  /** @param costBudget - Returns the cluster's current cost budget of restricted users. */
  constructor(clock: Clock, costBudget = () => SCRIPT_WORK_MAX, usage = userUsage()) {
    this.usage = usage;
    this.#costBudget = costBudget;
    this.#clock = clock;
  }

  /** How long the user's next request must wait, because earlier ones did more than their share of work. */
  get workDelayMs(): number {
    return Math.max(0, this.usage.workCoveredAt.value - this.#clock.now() - WORK_BURST_MS);
  }

  chargeWork(work: number): void {
    const now = this.#clock.now();
    this.usage.workCoveredAt.update((coveredAt) => Math.max(coveredAt, now) + work / WORK_PER_MS);
  }

  /** Charges a whole cost budget for each batch whose work will never be known. */
  chargeUnknownWork(batchCount = 1): void {
    for (let i = 0; i < batchCount && this.workDelayMs < UNKNOWN_WORK_DELAY_MS; i++)
      this.chargeWork(this.#costBudget());
  }
}

/** A limited number of connections or requests on all threads of a node. A user gets a fair share, as in a `Pool`. */
export class Slots {
  readonly capacity: number;
  readonly #kind: SlotKind;
  readonly #used: SharedNumber;

  constructor(kind: SlotKind, capacity: number, totals: Readonly<Record<SlotKind, SharedNumber>>) {
    this.capacity = capacity;
    this.#kind = kind;
    this.#used = totals[kind];
  }

  get used(): number {
    return this.#used.value;
  }

  admits(user: FairShare | undefined): boolean {
    const heldByUser = user?.usage[this.#kind].value ?? 0;
    return leavesEnoughFree(this.capacity - this.used - 1, /* heldByConnection */ 0, heldByUser);
  }

  adjust(delta: number, user: FairShare | undefined): void {
    this.#used.add(delta);
    user?.usage[this.#kind].add(delta);
  }
}

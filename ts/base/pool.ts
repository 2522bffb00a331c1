// The one limiter for everything that a node's clients share: memory, connections and concurrent requests.
import type { Clock } from './clock.js';
import { NumberMap } from './number-map.js';

/** A user may hold this many times what remains free, so about three quarters of a pool. */
const USER_FACTOR = 3;
/** The fraction of a pool that a Raft group may use even if other groups have exhausted it. */
const GROUP_MINIMUM = 1 / 16;
/** Together, these minimums may raise the usage to this multiple of the capacity. */
const OVERDRAFT_MAX = 1.25;
/** Holdings that wait for the node are spared only up to this fraction, as a client can make that last forever. */
const WAITING_MAX = 1 / 16;

/**
 * The rule of fair sharing: the more a client holds, the more it must leave free. Few clients thus get large shares,
 * many get small ones, and a new one finds room (Choudhury and Hahne 1998, *Dynamic queue length thresholds*).
 */
export function leavesEnoughFree(free: number, heldByConnection: number, heldByUser: number): boolean {
  return free >= heldByConnection && USER_FACTOR * free >= heldByUser;
}

/** On whose behalf a part of a pool is held. */
export interface Holder {
  /** Identifies the user over all its connections. Undefined for an administrator, and without access control. */
  readonly fairShare?: object | undefined;
  /** The Raft group for which a request waits. */
  readonly group?: number;
}

const ANONYMOUS: Holder = {};

/** What one connection holds of a pool, if the only way to take it back is to close that connection. */
export interface Holding {
  amount: number;
  /** The time at which `amount` last rose from zero. Only kept for the `stalled` policy. */
  heldSince: number;
  /** Returns a running total of the bytes that the client has read. Only the `stalled` policy calls it. */
  progress?: () => number;
  /** Replaces the policy's `progressMin`, given what the whole connection holds. */
  progressMin?: (heldByConnection: number) => number;
  /** Identifies the connection, if it can have several holdings. */
  connection?: object | undefined;
  /** Returns true while the node gives the client nothing to read. */
  waitsForNode?: () => boolean;
  readonly evict: () => void;
  readonly holder: () => Holder | undefined;
}

/** Which holdings a full pool evicts. */
export type EvictionPolicy =
  /** The oldest, at once. For clients that nothing else keeps from requesting more. */
  | { readonly kind: 'oldest' }
  /** Those that have made less than `progressMin` of progress in `afterMs`, oldest first. */
  | { readonly kind: 'stalled'; readonly afterMs: number; readonly progressMin: number; readonly clock: Clock }
  /**
   * The largest of the user that holds the most, at once. One holding at a time may have `overdraft` on top of the
   * capacity, so that the largest legal reply fits any pool. All holdings together may have `tolerance` on top of that.
   */
  | { readonly kind: 'largest'; readonly overdraft: number; readonly tolerance?: () => number };

/** How much of a share of the memory budget is in use. */
export interface PoolUsage {
  /** The name of the share, as in docs/reference/memory.md. */
  readonly name: string;
  /** The bytes that clients hold. */
  readonly used: number;
  /** The size of the share in bytes. */
  readonly capacity: number;
}

/**
 * A limited amount of bytes or slots. What can be refused, such as a request, is checked with `admits` and counted with
 * `adjust`. What cannot, such as a response that already exists, is counted in a `Holding`, and may be evicted.
 */
export class Pool {
  readonly capacity: number;
  /** The least that one request is charged, which limits their number. */
  readonly itemMin: number;
  used = 0;
  /**
   * What refused requests hold until they are answered. It is not part of `used`, so that it causes no more refusals.
   */
  usedByRefused = 0;
  /** The number of requests, or of holdings that are not empty. */
  items = 0;
  /** The connections that were closed to make room. */
  evictions = 0;
  /** Called when a holding has shrunk. */
  onRelease: () => void = () => undefined;
  readonly #usedByUser = new WeakMap<object, number>();
  readonly #usedByGroup = new NumberMap<{ amount: number }>();
  readonly #eviction: EvictionPolicy | undefined;
  /** Ordered from oldest to newest. */
  readonly #holdings = new Set<Holding>();
  /** The holding that has the overdraft of the `largest` policy. */
  #overdrawn: Holding | undefined;
  #isEvictionScheduled = false;

  constructor(capacity: number, options: { readonly itemMin?: number; readonly eviction?: EvictionPolicy } = {}) {
    this.capacity = capacity;
    this.itemMin = options.itemMin ?? 0;
    this.#eviction = options.eviction;
  }

  get free(): number {
    return this.capacity - this.used;
  }

  /**
   * Returns whether `amount` more leaves enough for other connections and users. A stalled group can fill the pool, but
   * the other groups keep a minimum.
   */
  admits(amount: number, { fairShare, group }: Holder = ANONYMOUS, heldByConnection = 0): boolean {
    const heldByUser = fairShare === undefined ? 0 : (this.#usedByUser.get(fairShare) ?? 0);
    if (leavesEnoughFree(this.free - amount, heldByConnection, heldByUser)) return true;
    return (
      group !== undefined &&
      (this.#usedByGroup.get(group)?.amount ?? 0) + amount <= GROUP_MINIMUM * this.capacity &&
      leavesEnoughFree(OVERDRAFT_MAX * this.capacity - this.used - amount, heldByConnection, heldByUser)
    );
  }

  /** Takes `amount` from the pool, or gives it back if it is negative. */
  adjust(amount: number, { fairShare, group }: Holder = ANONYMOUS, items = 0): void {
    this.used += amount;
    this.items += items;
    if (fairShare !== undefined) this.#usedByUser.set(fairShare, (this.#usedByUser.get(fairShare) ?? 0) + amount);
    if (group === undefined) return;
    const usage = this.#usedByGroup.get(group);
    if (usage === undefined) this.#usedByGroup.add(group, { amount });
    else if (usage.amount + amount === 0) this.#usedByGroup.remove(group);
    else usage.amount += amount;
  }

  /** Takes `amount` if the pool `admits` it. */
  tryTake(amount: number, holder: Holder | undefined, heldByConnection = 0): boolean {
    const isAdmitted = this.admits(amount, holder, heldByConnection);
    if (isAdmitted) this.adjust(amount, holder);
    return isAdmitted;
  }

  /** Returns an empty holding. `evict` must close its connection. */
  open(evict: () => void, holder: () => Holder | undefined = () => undefined): Holding {
    const holding = { amount: 0, heldSince: 0, evict, holder };
    this.#holdings.add(holding);
    return holding;
  }

  /** Sets the size of a holding, which may cause evictions. Has no effect once the holding is closed or evicted. */
  resize(holding: Holding, amount: number): void {
    const previous = holding.amount;
    if (amount === previous || !this.#holdings.has(holding)) return;
    holding.amount = amount;
    this.adjust(amount - previous, ANONYMOUS, Math.sign(amount) - Math.sign(previous));
    const policy = this.#eviction;
    if (policy?.kind === 'stalled' && previous === 0) holding.heldSince = policy.clock.now();
    if (amount < previous) this.onRelease();
    else if (this.free > 0) return;
    else if (policy?.kind === 'oldest') this.#evictOldest(holding);
    else if (policy?.kind === 'stalled') this.#scheduleEviction(policy);
    else if (policy?.kind === 'largest') this.#evictLargest(policy.overdraft, policy.tolerance);
  }

  close(holding: Holding): void {
    this.resize(holding, 0);
    this.#holdings.delete(holding);
  }

  /** Closes a holding and its connection, and counts that. Has no effect once the holding is closed or evicted. */
  evict(holding: Holding): void {
    if (!this.#holdings.has(holding)) return;
    this.evictions += 1;
    this.close(holding);
    holding.evict();
  }

  #evictOldest(grown: Holding): void {
    for (const holding of this.#holdings) {
      if (this.free >= 0) return;
      if (holding !== grown && holding.amount > 0) this.evict(holding);
    }
  }

  #scheduleEviction(policy: EvictionPolicy & { kind: 'stalled' }): void {
    if (this.#isEvictionScheduled) return;
    this.#isEvictionScheduled = true;
    const { clock, afterMs, progressMin } = policy;
    const startedAt = clock.now();
    const held = [...this.#holdings].filter(({ amount }) => amount > 0).sort((a, b) => a.heldSince - b.heldSince);
    const targets = progressTargets(held, progressMin);
    const waitedAtStart = new Set(held.filter((holding) => holding.waitsForNode?.()));
    const evictStalled = (): void => {
      let spareable = WAITING_MAX * this.capacity;
      for (const [holding, target] of targets) {
        const wasEmptied = holding.amount === 0 || holding.heldSince > startedAt;
        if (this.free > 0 || wasEmptied || (holding.progress?.() ?? 0) >= target) continue;
        const hasWaited = waitedAtStart.has(holding) || holding.waitsForNode?.();
        if (hasWaited && holding.amount <= spareable) spareable -= holding.amount;
        else this.evict(holding);
      }
      this.#isEvictionScheduled = false;
      if (this.free <= 0) this.#scheduleEviction(policy);
    };
    // The sockets are served first, so that a client is not blamed for time in which this thread was blocked.
    clock.after(afterMs, () => clock.endOfTurn(evictStalled));
  }

  #evictLargest(overdraft: number, tolerance = () => 0): void {
    const fitsWith = (holding: Holding | undefined): boolean =>
      this.free + tolerance() + Math.min(holding?.amount ?? 0, overdraft) >= 0;
    // `#overdrawn` is remembered, so that the holdings are not searched whenever one of them grows.
    while (!fitsWith(this.#overdrawn)) {
      this.#overdrawn = largestOf([...this.#holdings]);
      if (!fitsWith(this.#overdrawn)) this.evict(largestOf(holdingsOfLargestUser(this.#holdings)));
    }
  }
}

/** Returns the `progress` that each holding must reach in the period that starts now. */
function progressTargets(holdings: readonly Holding[], progressMin: number): Map<Holding, number> {
  const totals = new Map<object, number>();
  const heldByConnection = (holding: Holding): number => totals.get(holding.connection ?? holding) ?? 0;
  for (const holding of holdings) totals.set(holding.connection ?? holding, heldByConnection(holding) + holding.amount);
  const targetOf = (holding: Holding): number =>
    (holding.progress?.() ?? 0) + (holding.progressMin?.(heldByConnection(holding)) ?? progressMin);
  return new Map(holdings.map((holding) => [holding, targetOf(holding)]));
}

function largestOf<T extends { readonly amount: number }>(items: readonly T[]): T {
  return items.reduce((a, b) => (b.amount > a.amount ? b : a));
}

/** A holding without a user counts as a user of its own. */
function holdingsOfLargestUser(holdings: Iterable<Holding>): Holding[] {
  const users = new Map<object, { amount: number; holdings: Holding[] }>();
  for (const holding of holdings) {
    const key = holding.holder()?.fairShare ?? holding;
    const user = users.get(key) ?? { amount: 0, holdings: [] };
    user.amount += holding.amount;
    user.holdings.push(holding);
    users.set(key, user);
  }
  return largestOf([...users.values()]).holdings;
}

export function usageOf(pools: Readonly<Record<string, Pool>>): PoolUsage[] {
  return Object.entries(pools).map(([name, { used, capacity }]) => ({ name, used, capacity }));
}

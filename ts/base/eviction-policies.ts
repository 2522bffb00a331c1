// The rules by which a full `EvictingPool` chooses the clients that it disconnects.
import type { Clock } from './clock.js';
import type { Evictable, EvictingPool, EvictionPolicy, Holding } from './evicting-pool.js';
import type { Holder } from './pool.js';

/** Evicts the oldest holdings at once. Use it where no other limit stops clients from taking more. */
export class EvictOldest<Client extends Evictable> implements EvictionPolicy<Client> {
  onFull(pool: EvictingPool<Client>, grown: Holding<Client>): void {
    for (const holding of pool.holdings) {
      if (pool.free >= 0) return;
      if (holding !== grown && holding.amount > 0) pool.evict(holding);
    }
  }
}

/** A client that frees its holding by reading responses. */
export interface ReadingClient extends Evictable {
  /** Returns a running total of the bytes that the client has read. */
  readonly progress: () => number;
  /** Returns the bytes to read per period, given what the whole connection holds. Default: `MinimumRate.bytes`. */
  readonly progressMin?: (heldByConnection: number) => number;
  /** Identifies the connection, if it can have several holdings. */
  readonly connection?: object | undefined;
  /** Returns true while the node gives the client nothing to read. */
  readonly waitsForNode?: () => boolean;
}

interface MinimumRate {
  readonly bytes: number;
  readonly periodMs: number;
}

/** Clients that wait for the node are spared only up to this fraction of a pool, as they can prolong the wait. */
const WAITING_FRACTION_MAX = 1 / 16;

/** Observes the clients for one period, and then evicts those that have read below a minimum rate, oldest first. */
export class EvictStalled implements EvictionPolicy<ReadingClient> {
  readonly #rate: MinimumRate;
  readonly #clock: Clock;
  /** When the amount of each holding last rose from zero. */
  readonly #heldSince = new WeakMap<Holding<ReadingClient>, number>();
  #isObserving = false;

  constructor(rate: MinimumRate, clock: Clock) {
    this.#rate = rate;
    this.#clock = clock;
  }

  onStartHolding(holding: Holding<ReadingClient>): void {
    this.#heldSince.set(holding, this.#clock.now());
  }

  onFull(pool: EvictingPool<ReadingClient>): void {
    if (this.#isObserving) return;
    this.#isObserving = true;
    const startedAt = this.#clock.now();
    const heldSince = (holding: Holding<ReadingClient>): number => this.#heldSince.get(holding) ?? startedAt;
    const held = [...pool.holdings].filter(({ amount }) => amount > 0).sort((a, b) => heldSince(a) - heldSince(b));
    const targets = this.#progressTargets(held);
    const waitedAtStart = new Set(held.filter(({ client }) => client.waitsForNode?.()));
    const evictStalled = (): void => {
      let bytesToSpare = WAITING_FRACTION_MAX * pool.capacity;
      for (const [holding, target] of targets) {
        const wasEmptied = holding.amount === 0 || heldSince(holding) > startedAt;
        if (pool.free > 0 || wasEmptied || holding.client.progress() >= target) continue;
        const hasWaited = waitedAtStart.has(holding) || holding.client.waitsForNode?.();
        if (hasWaited && holding.amount <= bytesToSpare) bytesToSpare -= holding.amount;
        else pool.evict(holding);
      }
      this.#isObserving = false;
      if (pool.free <= 0) this.onFull(pool);
    };
    // The sockets are served first, so that a client is not blamed for time in which this thread was blocked.
    this.#clock.after(this.#rate.periodMs, () => this.#clock.endOfTurn(evictStalled));
  }

  /** Returns the `progress` that the client of each holding must reach in the period that starts now. */
  #progressTargets(holdings: readonly Holding<ReadingClient>[]): Map<Holding<ReadingClient>, number> {
    const totals = new Map<object, number>();
    const heldByConnection = (client: ReadingClient): number => totals.get(client.connection ?? client) ?? 0;
    for (const { client, amount } of holdings)
      totals.set(client.connection ?? client, heldByConnection(client) + amount);
    const targetOf = (client: ReadingClient): number =>
      client.progress() + (client.progressMin?.(heldByConnection(client)) ?? this.#rate.bytes);
    return new Map(holdings.map((holding) => [holding, targetOf(holding.client)]));
  }
}

export interface ClientWithUser extends Evictable {
  /** Returns the user as which the client is currently authenticated. */
  readonly user: () => Holder | undefined;
}

/** Evicts at once the largest holding of the user that holds the most. */
export class EvictLargest implements EvictionPolicy<ClientWithUser> {
  readonly #exemptBytesMax: number;
  readonly #tolerance: () => number;
  /** Remembered, so that the holdings are not searched whenever one of them grows. */
  #exempt: Holding<ClientWithUser> | undefined;

  /**
   * @param exemptBytesMax - This much of one holding is not counted, so that the largest legal reply fits any pool.
   * @param tolerance - Returns by how much the counted bytes may exceed the capacity.
   */
  constructor(exemptBytesMax: number, tolerance: () => number) {
    this.#exemptBytesMax = exemptBytesMax;
    this.#tolerance = tolerance;
  }

  onFull(pool: EvictingPool<ClientWithUser>): void {
    const fits = (): boolean =>
      pool.free + this.#tolerance() + Math.min(this.#exempt?.amount ?? 0, this.#exemptBytesMax) >= 0;
    while (!fits()) {
      this.#exempt = largestOf([...pool.holdings]);
      if (!fits()) pool.evict(largestOf(holdingsOfLargestUser(pool.holdings)));
    }
  }
}

function largestOf<T extends { readonly amount: number }>(items: readonly T[]): T {
  return items.reduce((a, b) => (b.amount > a.amount ? b : a));
}

/** A holding without a user counts as a user of its own. */
function holdingsOfLargestUser(holdings: Iterable<Holding<ClientWithUser>>): Holding<ClientWithUser>[] {
  const users = new Map<object, { amount: number; holdings: Holding<ClientWithUser>[] }>();
  for (const holding of holdings) {
    const key = holding.client.user()?.fairShare ?? holding;
    const user = users.get(key) ?? { amount: 0, holdings: [] };
    user.amount += holding.amount;
    user.holdings.push(holding);
    users.set(key, user);
  }
  return largestOf([...users.values()]).holdings;
}

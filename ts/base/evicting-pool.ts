// Limits memory that cannot be refused, such as responses that already exist. The only way to take it back is to
// *evict* a client: to close its connection. eviction-policies.ts has the rules for choosing that client.
import { Pool } from './pool.js';

export interface Evictable {
  /** Must close the client's connection. */
  readonly evict: () => void;
}

/** The bytes of a pool that one client holds. `Client` is what the pool's policy needs to know about it. */
export interface Holding<Client extends Evictable> {
  /** Only the pool changes it. */
  amount: number;
  readonly client: Client;
}

/** Chooses the holdings that a full pool evicts. An instance serves one pool. */
export interface EvictionPolicy<Client extends Evictable> {
  /** Called when an empty holding has grown. */
  onStartHolding?(holding: Holding<Client>): void;
  /** Called when a holding has grown, and nothing is free. */
  onFull(pool: EvictingPool<Client>, grown: Holding<Client>): void;
}

/** A pool whose `items` are the holdings that are not empty. */
export class EvictingPool<Client extends Evictable> extends Pool {
  /** Called when a holding has shrunk. */
  onRelease: () => void = () => undefined;
  readonly #policy: EvictionPolicy<Client>;
  readonly #holdings = new Set<Holding<Client>>();

  constructor(capacity: number, policy: EvictionPolicy<Client>) {
    super(capacity);
    this.#policy = policy;
  }

  /** The open holdings, from oldest to newest. */
  get holdings(): Iterable<Holding<Client>> {
    return this.#holdings;
  }

  /** Returns an empty holding. */
  open(client: Client): Holding<Client> {
    const holding = { amount: 0, client };
    this.#holdings.add(holding);
    return holding;
  }

  /** Sets the size of a holding, which may cause evictions. Has no effect once the holding is closed or evicted. */
  resize(holding: Holding<Client>, amount: number): void {
    const previous = holding.amount;
    if (amount === previous || !this.#holdings.has(holding)) return;
    holding.amount = amount;
    this.adjust(amount - previous, /* holder */ undefined, Math.sign(amount) - Math.sign(previous));
    if (previous === 0) this.#policy.onStartHolding?.(holding);
    if (amount < previous) this.onRelease();
    else if (this.free <= 0) this.#policy.onFull(this, holding);
  }

  close(holding: Holding<Client>): void {
    this.resize(holding, 0);
    this.#holdings.delete(holding);
  }

  /** Closes a holding and its client's connection. Has no effect once the holding is closed or evicted. */
  evict(holding: Holding<Client>): void {
    if (!this.#holdings.has(holding)) return;
    this.evictions += 1;
    this.close(holding);
    holding.client.evict();
  }
}

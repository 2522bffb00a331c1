// Resolves the host names of outgoing connections, and tells a slow lookup from the later steps of connecting.
//
// While a name server is down, a lookup takes seconds, which is longer than the timeout of a connection attempt. So a
// lookup outlives the attempt that started it, and the next attempt uses its result.
import dns, { type LookupAddress } from 'node:dns';
import { isIP, type LookupFunction, type Socket } from 'node:net';
import { type Clock, systemClock } from './clock.js';

/** How long a connection waits for a lookup before it tries the last good addresses. */
const LOOKUP_WAIT_MS = 300;
/** The longest time for which the result of a slow lookup is used without another lookup. */
const PAUSE_MS_MAX = 5_000;
/** The number of hosts whose last good addresses are remembered. */
const NAMES_MAX = 1_024;

type Addresses = readonly LookupAddress[];

interface KnownHost {
  readonly addresses: Addresses;
  /** Before this time, the addresses are used without a lookup. */
  readonly refreshAt: number;
  /** The connection attempts so far, which selects the address to try first. */
  attempts: number;
}

export class HostResolver {
  readonly #clock: Clock;
  readonly #lookUp: (host: string) => Promise<Addresses>;
  readonly #pending = new Map<string, Promise<Addresses>>();
  /** Ordered from oldest to newest. */
  readonly #lastGood = new Map<string, KnownHost>();

  constructor(clock: Clock, lookUp: (host: string) => Promise<Addresses>) {
    this.#clock = clock;
    this.#lookUp = lookUp;
  }

  /** Returns the host's current addresses, or its last good ones if the name servers are slow or have failed. */
  resolve(host: string): Promise<Addresses> {
    const known = this.#lastGood.get(host);
    if (known !== undefined && this.#clock.now() < known.refreshAt) return Promise.resolve(known.addresses);
    const pending = this.#pending.get(host) ?? this.#refresh(host).finally(() => this.#pending.delete(host));
    this.#pending.set(host, pending);
    if (known === undefined) return pending;
    return new Promise((resolve, reject) => {
      const timer = this.#clock.after(LOOKUP_WAIT_MS, () => resolve(known.addresses));
      void pending.then(resolve, reject).finally(() => timer.cancel());
    });
  }

  /**
   * Like `resolve`, but each call starts with the next address. In a fixed order, Node.js would always use the
   * first address that accepts a connection, even if its server is frozen. Node.js also gives up on every address but
   * the last after 250 ms, so a distant server may be reachable only while its address is the last.
   */
  async resolveForAttempt(host: string): Promise<LookupAddress[]> {
    const addresses = await this.resolve(host);
    const known = this.#lastGood.get(host);
    const first = known === undefined ? 0 : known.attempts++ % addresses.length;
    return [...addresses.slice(first), ...addresses.slice(0, first)];
  }

  async #refresh(host: string): Promise<Addresses> {
    const startedAt = this.#clock.now();
    const addresses = await this.#lookUp(host).catch((error: NodeJS.ErrnoException) => {
      // The address of a name that no longer exists may have been given to another machine.
      if (error.code === 'ENOTFOUND') this.#lastGood.delete(host);
      return this.#lastGood.get(host)?.addresses ?? Promise.reject(error);
    });
    // A lookup holds a thread of Node's pool, so a slow one is followed by a pause. A quick one is not cached.
    const now = this.#clock.now();
    const pauseMs = now - startedAt < LOOKUP_WAIT_MS ? 0 : Math.min(now - startedAt, PAUSE_MS_MAX);
    const attempts = this.#lastGood.get(host)?.attempts ?? 0;
    this.#lastGood.delete(host);
    this.#lastGood.set(host, { addresses, refreshAt: now + pauseMs, attempts });
    if (this.#lastGood.size > NAMES_MAX) this.#lastGood.delete(this.#lastGood.keys().next().value ?? host);
    return addresses;
  }
}

/**
 * All nodes and clients of a thread share this resolver, so that a new client knows the last good addresses. It can use
 * the real clock, because the simulator resolves no names.
 */
const resolver = new HostResolver(
  systemClock({ keepAlive: false }),
  (host) =>
    new Promise((resolve, reject) =>
      dns.lookup(host, { all: true, hints: dns.ADDRCONFIG }, (error, found) =>
        error ? reject(error) : resolve(found),
      ),
    ),
);

/** The `lookup` option for every outgoing connection. */
export const sharedLookup: LookupFunction = (host, { all }, callback) => {
  (all ? resolver.resolveForAttempt(host) : resolver.resolve(host)).then(
    (found) => (all ? callback(null, [...found]) : callback(null, found[0]?.address ?? '', found[0]?.family)),
    (error) => callback(error, []),
  );
};

/** Lets a caller that makes only one attempt start its timeout after the lookup. Rejects if the lookup fails. */
export async function waitForLookup(host: string): Promise<void> {
  if (isIP(host) === 0) await resolver.resolve(host);
}

/** Returns a function that names the step for which a newly dialled socket is waiting. */
export function trackConnectStep(socket: Socket, host: string): () => string {
  let step = isIP(host) === 0 ? 'the DNS lookup' : 'the TCP connection';
  const afterTcp = 'encrypted' in socket ? 'the TLS handshake' : 'the handshake';
  const stepAfter = { lookup: 'the TCP connection', connect: afterTcp, secureConnect: 'the handshake' };
  for (const [event, next] of Object.entries(stepAfter))
    socket.once(event, () => {
      step = next;
    });
  return () => step;
}

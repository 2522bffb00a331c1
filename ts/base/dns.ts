// Resolves the host names of outgoing connections. While a name server is down, each lookup takes seconds, which is
// longer than a connection attempt may. So a lookup outlives the attempt that started it, and the next one uses its
// result.
import dns, { type LookupAddress } from 'node:dns';
import { isIP, type LookupFunction, type Socket } from 'node:net';
import { type Clock, systemClock } from './clock.js';

/** How long a connection waits for a lookup before it tries the last good addresses. */
const PATIENCE_MS = 100;
const NAMES_MAX = 1_024;

type Addresses = readonly LookupAddress[];

export class HostResolver {
  readonly #clock: Clock;
  readonly #lookUp: (host: string) => Promise<Addresses>;
  readonly #pending = new Map<string, Promise<Addresses>>();
  /** Ordered from oldest to newest. */
  readonly #lastGood = new Map<string, { readonly addresses: Addresses; readonly refreshAt: number }>();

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
      const timer = this.#clock.after(PATIENCE_MS, () => resolve(known.addresses));
      void pending.then(resolve, reject).finally(() => timer.cancel());
    });
  }

  async #refresh(host: string): Promise<Addresses> {
    const startedAt = this.#clock.now();
    const addresses = await this.#lookUp(host).catch((error: NodeJS.ErrnoException) => {
      // The address of a name that no longer exists may have been given to another machine.
      if (error.code === 'ENOTFOUND') this.#lastGood.delete(host);
      return this.#lastGood.get(host)?.addresses ?? Promise.reject(error);
    });
    // A lookup holds a thread of Node's pool, so a slow one is followed by a pause of about the same length.
    const now = this.#clock.now();
    this.#lastGood.delete(host);
    this.#lastGood.set(host, { addresses, refreshAt: now + (now - startedAt) - PATIENCE_MS });
    if (this.#lastGood.size > NAMES_MAX) this.#lastGood.delete(this.#lastGood.keys().next().value ?? host);
    return addresses;
  }
}

/** All nodes and clients of a thread share it, so that a new client does not start over. The simulator has no names. */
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
  resolver.resolve(host).then(
    (found) => (all ? callback(null, [...found]) : callback(null, found[0]?.address ?? '', found[0]?.family)),
    (error) => callback(error, []),
  );
};

/** Lets a caller that makes only one attempt start its timeout after the lookup. Rejects if that fails. */
export async function waitForLookup(host: string): Promise<void> {
  if (isIP(host) === 0) await resolver.resolve(host);
}

/** Returns a function that names the step for which a newly dialled socket is waiting. */
export function trackConnectStep(socket: Socket, host: string): () => string {
  let step = isIP(host) === 0 ? 'the DNS lookup' : 'the TCP connection';
  const afterTcp = 'encrypted' in socket ? 'the TLS handshake' : 'the handshake';
  const steps = { lookup: 'the TCP connection', connect: afterTcp, secureConnect: 'the handshake' };
  for (const [event, next] of Object.entries(steps))
    socket.once(event, () => {
      step = next;
    });
  return () => step;
}

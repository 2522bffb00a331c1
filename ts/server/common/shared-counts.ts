// The counts that all listener threads of a server share, so that their limits cover the whole node.
import { type SharedNumber, sharedNumbers } from '../../base/shared-numbers.js';
import { SLOT_KINDS } from '../../kv/auth/quota.js';

const NAMES = [
  ...SLOT_KINDS,
  /** The TCP connections of both ports together. The next two counts are those of each port. */
  'sockets',
  'httpSockets',
  'redisSockets',
  'webSockets',
  'redisConnections',
  'redisSubscriptions',
  /** The unreleased calls of `RedisChangeFeed.retain` on the feeds of published messages. */
  'redisFeedUsers',
  'redisLastClientId',
  /** A sequence number that orders blocked clients, and changes of `notify-keyspace-events`, across the threads. */
  'redisLastTicket',
  /** The last reading of the `ArrivalClock`. */
  'redisArrivalClockUs',
] as const;

/** Creates the counts, or joins those of another thread, given their `memory`. */
export const sharedCounts = (memory?: SharedArrayBuffer) => sharedNumbers(NAMES, memory);

export type SharedCounts = ReturnType<typeof sharedCounts>;

/** At most this fraction of a port's connections may be in the TLS handshake. */
const HANDSHAKING_FRACTION = 0.25;

/** Counts the TCP connections of one port, including idle ones and those in their TLS handshake. */
export class SocketCount {
  readonly threadCount: number;
  /** The port's limit, divided by the number of threads. */
  readonly maxPerThread: number;
  readonly #ofPort: SharedNumber;
  readonly #total: SharedNumber;
  readonly #portMax: number;
  readonly #totalMax: number;

  constructor(ofPort: SharedNumber, portMax: number, { counts, limits, threadCount }: SocketCountDeps) {
    this.threadCount = threadCount;
    this.maxPerThread = portMax / threadCount;
    this.#ofPort = ofPort;
    this.#total = counts.sockets;
    this.#portMax = portMax;
    this.#totalMax = limits.socketsTotalMax;
  }

  get tlsHandshakesMaxPerThread(): number {
    return HANDSHAKING_FRACTION * this.maxPerThread;
  }

  /** Counts a new socket even if it exceeds a limit, and returns false then. */
  add(): boolean {
    const ofPort = this.#ofPort.add(1);
    const total = this.#total.add(1);
    return ofPort <= this.#portMax && total <= this.#totalMax;
  }

  remove(): void {
    this.#ofPort.add(-1);
    this.#total.add(-1);
  }
}

interface SocketCountDeps {
  readonly counts: SharedCounts;
  readonly limits: { readonly socketsTotalMax: number };
  readonly threadCount: number;
}

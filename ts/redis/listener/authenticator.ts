// Authenticates Redis connections, and limits the number, lifetime and input of those that have not yet authenticated.
import type { Clock, Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { KiB } from '../../base/limits.js';
import type { AccessControl, Caller, Credentials } from '../../kv/auth/access-control.js';
import type { Slots } from '../../kv/auth/quota.js';

/**
 * The most that a connection may send before it is authenticated. One socket read delivers up to 64 KiB, which may
 * include commands that are pipelined after AUTH, so the limit is well above that.
 */
const PRE_AUTH_BYTES_MAX = 128 * KiB;

interface Connection {
  readonly address: string;
  end(): void;
  destroy(): void;
}

export class Authenticator {
  readonly #access: AccessControl;
  readonly #slots: Slots;
  readonly #unauthenticatedMax: number;
  readonly #clock: Clock;
  readonly #timeoutMs: number;
  /** Ordered from oldest to newest. `timer` closes the connection at the timeout, and `bytes` counts its input. */
  readonly #unauthenticated = new Map<Connection, { readonly timer: Timer; bytes: number }>();

  constructor(access: AccessControl, slots: Slots, threadCount: number, clock: Clock, timeoutMs: number) {
    // At most a tenth of the node's connections may be unauthenticated, and each listener thread gets an equal part.
    this.#unauthenticatedMax = slots.capacity / 10 / threadCount;
    this.#access = access;
    this.#slots = slots;
    this.#clock = clock;
    this.#timeoutMs = timeoutMs;
  }

  /** On success, closes `previous` and lifts the limits from the connection. */
  authenticate(
    connection: Connection,
    credentials: Credentials | undefined,
    previous: Caller | undefined,
  ): Caller | EraftError {
    const socket = { remote: connection.address };
    const onRevoked = (): void => connection.end();
    const caller = this.#access.authenticate(
      { protocol: 'redis', socket, credentials, onRevoked, slots: this.#slots },
      previous,
    );
    if (!EraftError.is(caller)) this.release(connection);
    return caller;
  }

  /**
   * Applies the limits to a connection that has not authenticated. If there are too many, closes the oldest, so that an
   * attacker's idle connections cannot lock out new clients.
   */
  restrict(connection: Connection): void {
    if (this.#unauthenticated.has(connection)) return;
    if (this.#unauthenticated.size >= this.#unauthenticatedMax) this.#unauthenticated.keys().next().value?.destroy();
    this.#unauthenticated.set(connection, {
      timer: this.#clock.after(this.#timeoutMs, () => connection.destroy()),
      bytes: 0,
    });
  }

  onBytesReceived(connection: Connection, bytes: number): void {
    const state = this.#unauthenticated.get(connection);
    if (state === undefined) return;
    state.bytes += bytes;
    if (state.bytes > PRE_AUTH_BYTES_MAX) connection.destroy();
  }

  /** Called when the connection has authenticated or closed. */
  release(connection: Connection): void {
    this.#unauthenticated.get(connection)?.timer.cancel();
    this.#unauthenticated.delete(connection);
  }
}

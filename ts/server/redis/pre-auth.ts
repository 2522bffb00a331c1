// Limits the number, lifetime and input of connections that have not yet authenticated.
import type { Clock, Timer } from '../../base/clock.js';
import { KiB } from '../../base/limits.js';

/**
 * The most that a connection may send before it is authenticated. One socket read delivers up to 64 KiB, which may
 * include commands that are pipelined after AUTH, so the limit is well above that.
 */
const PRE_AUTH_BYTES_MAX = 128 * KiB;

interface Destroyable {
  destroy(): void;
}

export class PreAuthConnections {
  readonly #clock: Clock;
  readonly #timeoutMs: number;
  readonly #connectionsMax: number;
  /** Ordered from oldest to newest. `timer` closes the connection at the timeout, and `bytes` counts its input. */
  readonly #connections = new Map<Destroyable, { readonly timer: Timer; bytes: number }>();

  constructor(clock: Clock, timeoutMs: number, connectionsMax: number) {
    this.#clock = clock;
    this.#timeoutMs = timeoutMs;
    this.#connectionsMax = connectionsMax;
  }

  /** At the limit, closes the oldest connection, so that an attacker's idle connections cannot lock out new clients. */
  add(connection: Destroyable): void {
    if (this.#connections.has(connection)) return;
    if (this.#connections.size >= this.#connectionsMax) this.#connections.keys().next().value?.destroy();
    this.#connections.set(connection, {
      timer: this.#clock.after(this.#timeoutMs, () => connection.destroy()),
      bytes: 0,
    });
  }

  onBytesReceived(connection: Destroyable, bytes: number): void {
    const state = this.#connections.get(connection);
    if (state === undefined) return;
    state.bytes += bytes;
    if (state.bytes > PRE_AUTH_BYTES_MAX) connection.destroy();
  }

  /** Called when the connection has authenticated or closed. */
  delete(connection: Destroyable): void {
    this.#connections.get(connection)?.timer.cancel();
    this.#connections.delete(connection);
  }
}

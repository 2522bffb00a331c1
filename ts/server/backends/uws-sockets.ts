// Tracks the HTTP sockets of uWebSockets.js, so that the oldest unauthenticated one can be closed to make room, as in
// unauthenticated-sockets.ts. The library passes a new response object to each event of a socket, so eraft's native
// addon maps each response to an id: the memory address of its socket, or null if the addon cannot read that address.
// An id is reused once its socket is freed.
//
// SAFETY: a response is kept after its event. Using it once its socket is freed would be a use-after-free.
// Claim:   `closeOldest` closes only a socket that is open, and that has had no request with valid credentials.
// Why:     an HTTP socket ends in a close event or an upgrade, both of which call `onGone` before it is freed. If any
//          event has an id that contradicts the earlier ones, as with another design of the library, eviction stops.
// Tested:  test/integration/server/hostile-clients.test.ts, test/integration/server/leaked-connections.test.ts
import { loadSocketIdentifier } from '../../storage/index.js';
import type { UwsResponse } from './uws-loader.js';

const noId = (): null => null;

export class UwsSockets {
  #idOf = loadSocketIdentifier();
  readonly #open = new Set<number>();
  /** Ordered from oldest to newest. */
  readonly #unauthenticated = new Map<number, UwsResponse>();
  readonly #onEvictionStopped: () => void;

  constructor(onEvictionStopped: () => void) {
    this.#onEvictionStopped = onEvictionStopped;
  }

  get unauthenticatedCount(): number {
    return this.#unauthenticated.size;
  }

  onOpen(response: UwsResponse): void {
    const id = this.#idOf(response);
    if (id === null || this.#open.has(id)) this.#stopEvicting();
    else {
      this.#open.add(id);
      this.#unauthenticated.set(id, response);
    }
  }

  /** Must be called before the response ends, which invalidates it. */
  onAuthenticated(response: UwsResponse): void {
    if (this.#unauthenticated.size === 0) return;
    const id = this.#idOf(response);
    if (id !== null) this.#unauthenticated.delete(id);
  }

  onGone(response: UwsResponse): void {
    const id = this.#idOf(response);
    if (id !== null && this.#open.delete(id)) this.#unauthenticated.delete(id);
    else this.#stopEvicting();
  }

  /** Returns false if there is no unauthenticated socket to close. */
  closeOldest(): boolean {
    for (const [id, response] of this.#unauthenticated) {
      this.#unauthenticated.delete(id);
      if (this.#idOf(response) !== id) continue; // The library has invalidated the response.
      response.close(); // The library owns the descriptor, and reports the close to `onGone`.
      return true;
    }
    return false;
  }

  #stopEvicting(): void {
    if (this.#idOf !== noId) this.#onEvictionStopped();
    this.#idOf = noId;
    this.#open.clear();
    this.#unauthenticated.clear();
  }
}

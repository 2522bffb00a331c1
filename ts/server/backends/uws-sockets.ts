// Does for uWebSockets.js what unauthenticated-sockets.ts does for `ws`. The library passes a new response object to
// each event of a socket, so the addon tells which of them wrap the same one.
//
// SAFETY: a response object outlives its event, although the library does not invalidate it when its socket is freed.
// Claim:   `closeOldest` closes only a socket that is open, and that has had no request with valid credentials.
// Why:     an HTTP socket ends in a close event or an upgrade, both of which call `onGone` before it is freed. If any
//          event has an id that contradicts the earlier ones, as with another design of the library, eviction stops.
// Tested:  test/integration/server/hostile-clients.test.ts, test/integration/server/leaked-connections.test.ts
import { loadSocketIdentifier } from '../../storage/index.js';
import type { UwsResponse } from './uws-loader.js';

export class UwsSockets {
  #idOf = loadSocketIdentifier();
  readonly #open = new Set<number>();
  /** Ordered from oldest to newest. */
  readonly #unauthenticated = new Map<number, UwsResponse>();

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

  /** Must be called before the response ends. */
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
      if (this.#idOf(response) !== id) continue;
      response.close();
      return true;
    }
    return false;
  }

  #stopEvicting(): void {
    this.#idOf = () => null;
    this.#open.clear();
    this.#unauthenticated.clear();
  }
}

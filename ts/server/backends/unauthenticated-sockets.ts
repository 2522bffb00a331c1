import type { Socket } from 'node:net';
import { setImmediate } from '../../base/timers.js';
import { limitTlsRecords } from '../../tls/record-limits.js';

/**
 * The limit on the unauthenticated sockets of all threads that have input waiting. Each can hold two reads of 64 KiB,
 * and the responses to its pipelined requests.
 */
export const BACKLOGGED_SOCKETS_MAX = 256;

/**
 * The HTTP connections on which no request has had valid credentials. Anyone can open them, so they are closed first
 * when room is needed. A real client authenticates with its first request, and is unlikely to become the oldest.
 */
export class UnauthenticatedSockets {
  /** Both sets are ordered from oldest to newest. */
  readonly #all = new Set<Socket>();
  /** The sockets that have had a request without valid credentials, and whose further input is waiting. */
  readonly #backlogged = new Set<Socket>();
  readonly #backloggedMax: number;

  constructor(threadCount: number) {
    this.#backloggedMax = BACKLOGGED_SOCKETS_MAX / threadCount;
  }

  get size(): number {
    return this.#all.size;
  }

  add(socket: Socket): void {
    this.#all.add(socket);
    limitTlsRecords(socket, { endOfTurn: setImmediate }, () => !this.#all.has(socket));
  }

  /** Called when the socket has authenticated or closed. */
  delete(socket: Socket): void {
    if (this.#all.delete(socket)) this.#backlogged.delete(socket);
  }

  setBacklogged(socket: Socket, isBacklogged: boolean): void {
    if (!isBacklogged) this.#backlogged.delete(socket);
    else if (this.#all.has(socket)) this.#backlogged.add(socket);
    if (this.#backlogged.size > this.#backloggedMax) this.#closeFirst(this.#backlogged);
  }

  /** Returns false if there is no socket to close. */
  closeOldest(): boolean {
    return this.#closeFirst(this.#all);
  }

  #closeFirst([oldest]: Set<Socket>): boolean {
    if (oldest === undefined) return false;
    oldest.destroy();
    this.delete(oldest);
    return true;
  }
}

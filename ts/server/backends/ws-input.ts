// Passes a socket's input to the parser of node:http in small steps. Left to itself, node:http parses up to 2 MiB of
// each socket in one event-loop turn, and starts every request in it.
//
// SAFETY: pipelining cannot make the node do unbounded work in one turn, and clients without a token cannot starve a
// user.
// Claim:   every step of an unauthenticated connection comes from a `TurnBudget`, and so does every pipelined request
//          of an authenticated one. Neither gets a step while it has PIPELINED_REQUESTS_MAX unfinished responses. Each
//          kind of client has its own budget, so a user's first request waits only for the first requests of others.
// Why:     a step ends with the headers of a request, and before authentication also after STEP_BYTES. Only a body of
//          known length is passed in larger steps, because its cost does not depend on its content. While input waits,
//          the socket is paused.
// Tested:  test/integration/server/hostile-clients.test.ts

import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { KiB } from '../../base/limits.js';
import { setImmediate } from '../../base/timers.js';
import { HEADER_BYTES_MAX } from '../limits.js';
import type { TurnBudget } from './turn-budget.js';

export const PIPELINED_REQUESTS_MAX = 32;
const STEP_BYTES = KiB;
/** A connection stops counting as `new` after this many steps, twice as many as the largest headers need. */
const FIRST_REQUEST_STEPS_MAX = (2 * HEADER_BYTES_MAX) / STEP_BYTES;
const END_OF_HEADERS = Buffer.from('\r\n\r\n');
const EMPTY = Buffer.alloc(0);

/**
 * A `new` connection has not sent a request yet. An `anonymous` one has sent only requests without valid credentials.
 */
type Client = 'new' | 'anonymous' | 'authenticated';
type Budgets = Readonly<Record<Client, TurnBudget>>;

export class PacedInput {
  readonly #socket: Socket;
  readonly #budgets: Budgets;
  readonly #setBacklogged: (isBacklogged: boolean) => void;
  /** The 'data' listeners of node:http. */
  readonly #parsers: ((bytes: Buffer) => void)[];
  /** The 'end' listeners of node:http. */
  readonly #endListeners: (() => void)[];
  #client: Client = 'new';
  /** `granted` means that the budget has already counted the next step. */
  #state: 'reading' | 'granted' | 'awaiting-turn' | 'awaiting-response' | 'stopped' = 'reading';
  /** The rest of the chunk that is being parsed. */
  #unparsed: Buffer = EMPTY;
  #steps = 0;
  #unfinishedResponses = 0;
  /** True from a step until no input waits behind it. */
  #isPipelining = false;
  /** The bytes that remain of a body with a Content-Length. */
  #bodyBytes = 0;

  /**
   * @param socket - A socket that node:http has just received.
   * @param setBacklogged - Told whether input of an anonymous connection is waiting.
   */
  constructor(socket: Socket, budgets: Budgets, setBacklogged: (isBacklogged: boolean) => void) {
    this.#socket = socket;
    this.#budgets = budgets;
    this.#setBacklogged = setBacklogged;
    this.#endListeners = socket.listeners('end') as (() => void)[];
    socket.removeAllListeners('end').on('end', this.#onEnd);
    this.#parsers = socket.listeners('data') as ((bytes: Buffer) => void)[];
    socket.removeAllListeners('data').on('data', this.#onData);
    // Node.js stops reading the socket natively when a listener is added. Deno has to be told.
    if ('deno' in process.versions) (socket as { parser?: { unconsume?(): void } }).parser?.unconsume?.();
  }

  get isAuthenticated(): boolean {
    return this.#client === 'authenticated';
  }

  onRequest(request: IncomingMessage, isAuthenticated: boolean): void {
    this.#client = isAuthenticated ? 'authenticated' : 'anonymous';
    this.#unfinishedResponses += 1;
    this.#bodyBytes = Number(request.headers['content-length'] ?? 0);
  }

  onResponseFinished(): void {
    this.#unfinishedResponses -= 1;
    if (this.#state === 'awaiting-response') this.#resume('reading');
  }

  /** Parses no further input. */
  stop(): void {
    this.#state = 'stopped';
  }

  /** Leaves the socket to another protocol. Returns the input that was read but not parsed. */
  detach(): Buffer {
    this.stop();
    this.#socket.off('data', this.#onData).off('end', this.#onEnd);
    const unparsed = this.#unparsed;
    this.#unparsed = EMPTY;
    return unparsed;
  }

  readonly #onData = (chunk: Buffer): void => {
    const socket = this.#socket;
    this.#unparsed = chunk;
    // node:http also pauses the socket, and then resumes it itself. It must get no input in between.
    while (this.#unparsed.length > 0 && !socket.destroyed && !socket.isPaused() && this.#tryBeginStep()) this.#step();
    if (socket.destroyed) return;
    if (this.#unparsed.length > 0) socket.pause().unshift(this.#unparsed);
    this.#unparsed = EMPTY;
    this.#isPipelining &&= socket.readableLength > 0;
    if (this.#client === 'anonymous') this.#setBacklogged(socket.readableLength > 0);
  };

  /**
   * node:http drops the unsent responses when the input ends. If input had to wait, 'end' follows the last request at
   * once. So the event is passed on only after the responses that are ready by the end of the turn have been sent.
   */
  readonly #onEnd = (): void => {
    const socket = this.#socket;
    setImmediate(() => {
      if (socket.destroyed) return;
      if (socket.writable && socket.writableLength > 0) socket.write(EMPTY, this.#onEnd);
      else for (const listener of this.#endListeners) listener.call(socket);
    });
  };

  /** If the connection has to wait, arranges for it to be resumed, and returns false. */
  #tryBeginStep(): boolean {
    if (this.#state === 'granted') {
      this.#state = 'reading';
      return true;
    }
    if (this.#state !== 'reading') return false;
    if (this.isAuthenticated && this.#bodyBytes > 0) return true;
    if (this.#unfinishedResponses >= PIPELINED_REQUESTS_MAX) {
      this.#state = 'awaiting-response';
      return false;
    }
    const budget = this.#budgets[this.#client];
    if ((this.isAuthenticated && !this.#isPipelining) || budget.tryStep()) return true;
    this.#state = 'awaiting-turn';
    budget.enqueue(() => this.#resume('granted'));
    return false;
  }

  #step(): void {
    const input = this.#unparsed;
    const length = this.#stepLength(input);
    this.#bodyBytes = Math.max(0, this.#bodyBytes - length);
    this.#unparsed = length < input.length ? input.subarray(length) : EMPTY;
    for (const parse of this.#parsers) parse(length < input.length ? input.subarray(0, length) : input);
    this.#isPipelining = true;
    this.#steps += 1;
    // Blank lines, and requests that node:http answers itself, never reach `onRequest`.
    if (this.#client === 'new' && this.#steps > FIRST_REQUEST_STEPS_MAX) this.#client = 'anonymous';
  }

  #stepLength(input: Buffer): number {
    if (this.#bodyBytes > 0) return Math.min(this.#bodyBytes, input.length);
    // The end of the headers may have begun in the previous step. The step must not go past it, into the body.
    if (END_OF_HEADERS.includes(input[0] as number)) return 1;
    const window = !this.isAuthenticated && input.length > STEP_BYTES ? input.subarray(0, STEP_BYTES) : input;
    const end = window.indexOf(END_OF_HEADERS);
    return end < 0 ? window.length : end + END_OF_HEADERS.length;
  }

  /** Returns false if the socket has closed. */
  #resume(state: 'reading' | 'granted'): boolean {
    this.#state = state;
    return !this.#socket.resume().destroyed;
  }
}

// Passes a socket's input to the parser of node:http in small steps. Left to itself, node:http parses up to 2 MiB of
// each socket in one event-loop turn, and starts every request in it.
//
// SAFETY: a client cannot make the node do unbounded work, or hold unbounded memory, by sending ahead.
// Claim:   in each turn, a connection gets one step, as a client that does not pipeline would. All further steps come
//          from one `TurnBudget`. It gets none while it has PIPELINED_REQUESTS_MAX unfinished responses.
// Why:     a step ends with the headers of a request, or after STEP_BYTES. Only a body of known length is passed in
//          larger steps, because its cost does not depend on its content. While input waits, the socket is paused.
// Tested:  test/server/hostile-clients.test.ts
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { KiB } from '../../base/limits.js';
import type { TurnBudget } from './turn-budget.js';

export const PIPELINED_REQUESTS_MAX = 32;
const STEP_BYTES = KiB;
const END_OF_HEADERS = Buffer.from('\r\n\r\n');
const EMPTY = Buffer.alloc(0);

export class PacedInput {
  readonly #socket: Socket;
  readonly #budget: TurnBudget;
  readonly #onBacklog: () => void;
  /** The 'data' listeners of node:http. */
  readonly #parsers: ((bytes: Buffer) => void)[];
  #state: 'reading' | 'awaiting-turn' | 'awaiting-response' | 'detached' = 'reading';
  /** The rest of the chunk that is being parsed. */
  #unparsed: Buffer = EMPTY;
  #lastStepTurn = -1;
  #unfinishedResponses = 0;
  /** A lower bound on the bytes that remain of a body with a Content-Length. */
  #bodyBytes = 0;

  /**
   * @param socket - A socket that node:http has just received.
   * @param onBacklog - Called whenever input has to wait.
   */
  constructor(socket: Socket, budget: TurnBudget, onBacklog: () => void) {
    this.#onBacklog = onBacklog;
    this.#socket = socket;
    this.#budget = budget;
    this.#parsers = socket.listeners('data') as ((bytes: Buffer) => void)[];
    socket.removeAllListeners('data').on('data', this.#onData);
    // Node.js stops reading the socket natively when a listener is added. Deno has to be told.
    if ('deno' in process.versions) (socket as { parser?: { unconsume?(): void } }).parser?.unconsume?.();
  }

  onRequest(request: IncomingMessage): void {
    this.#unfinishedResponses += 1;
    // The current step may include the start of the body.
    this.#bodyBytes = Math.max(0, Number(request.headers['content-length'] ?? 0) - STEP_BYTES);
  }

  onResponseFinished(): void {
    this.#unfinishedResponses -= 1;
    if (this.#state === 'awaiting-response') this.#resume();
  }

  /** Leaves the socket to another protocol. Returns the input that was read but not parsed. */
  detach(): Buffer {
    this.#state = 'detached';
    this.#socket.off('data', this.#onData);
    const unparsed = this.#unparsed;
    this.#unparsed = EMPTY;
    return unparsed;
  }

  readonly #onData = (chunk: Buffer): void => {
    const socket = this.#socket;
    this.#unparsed = chunk;
    // node:http also pauses the socket, and then resumes it itself. It must get no input in between.
    while (this.#unparsed.length > 0 && !socket.destroyed && !socket.isPaused() && this.#tryBeginStep()) this.#step();
    if (this.#unparsed.length === 0 || socket.destroyed) return;
    socket.pause().unshift(this.#unparsed);
    this.#unparsed = EMPTY;
    this.#onBacklog();
  };

  /** If the connection has to wait, arranges for it to be resumed, and returns false. */
  #tryBeginStep(): boolean {
    if (this.#state !== 'reading') return false;
    if (this.#unfinishedResponses >= PIPELINED_REQUESTS_MAX) {
      this.#state = 'awaiting-response';
      return false;
    }
    const { turn } = this.#budget;
    if (turn === this.#lastStepTurn && !this.#budget.tryStep()) {
      this.#state = 'awaiting-turn';
      this.#budget.defer(() => this.#resume());
      return false;
    }
    this.#lastStepTurn = turn;
    return true;
  }

  #step(): void {
    const input = this.#unparsed;
    const length = this.#stepLength(input);
    this.#bodyBytes = Math.max(0, this.#bodyBytes - length);
    this.#unparsed = length < input.length ? input.subarray(length) : EMPTY;
    for (const parse of this.#parsers) parse(length < input.length ? input.subarray(0, length) : input);
  }

  #stepLength(input: Buffer): number {
    if (this.#bodyBytes > 0) return Math.min(this.#bodyBytes, input.length);
    const window = input.length > STEP_BYTES ? input.subarray(0, STEP_BYTES) : input;
    const end = window.indexOf(END_OF_HEADERS);
    return end < 0 ? window.length : end + END_OF_HEADERS.length;
  }

  #resume(): void {
    this.#state = 'reading';
    this.#socket.resume();
  }
}

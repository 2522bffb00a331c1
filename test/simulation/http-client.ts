// Simulates an application that uses the HTTP API. It sends requests to random nodes, and retries a write with the same
// idempotency key.
import { EraftError } from '../../ts/base/errors.js';
import type { Prng } from '../../ts/simulation/prng.js';
import type { ProcessClock } from '../../ts/simulation/virtual-clock.js';
import type { ClientNetwork } from './client-network.js';
import type { HttpRequest, HttpResponse } from './http-exchange.js';
import { isBackup, parseHttpResponse, toHttpRequest } from './http-requests.js';
import type { Input, Output } from './linearizability/history.js';

export interface HttpClientOptions {
  readonly id: number;
  readonly clock: ProcessClock;
  readonly network: ClientNetwork;
  readonly prng: Prng;
  readonly addresses: readonly string[];
  /** The timeout of a call, including its retries. */
  readonly timeoutMs: number;
}

const RETRY_DELAY_MS = 20;
/** Longer than most responses take, but short enough to give up on a node before a leader election would finish. */
const ATTEMPT_TIMEOUT_MS = 250;

export class HttpClient {
  readonly #options: HttpClientOptions;
  /**
   * Sessions that are not in use. A session is a series of idempotency keys, `<session name>-<sequence>`, and the
   * server applies each key only once. A session carries one write at a time.
   */
  readonly #idleSessions: Session[] = [];
  #address: string;

  constructor(options: HttpClientOptions) {
    this.#options = options;
    this.#address = options.prng.pick(options.addresses);
  }

  /**
   * Makes one call. On failure, rejects with an `EraftError` whose outcome is "unknown" if any attempt may have been
   * applied.
   */
  async call(input: Input): Promise<Output> {
    const request = toHttpRequest(input);
    if (request === null) throw new Error(`cannot express this ${input.op} as an HTTP request`);
    const deadline = this.#options.clock.now() + this.#options.timeoutMs;
    // Reads need no session. A get of many keys is made by downloading a backup, so one attempt may take the whole
    // timeout.
    if (input.op === 'get' || input.op === 'scan')
      return parseHttpResponse(
        input,
        await this.#sendWithRetries(request, deadline, isBackup(input) ? this.#options.timeoutMs : ATTEMPT_TIMEOUT_MS),
      );
    const session = this.#idleSessions.pop() ?? (await this.#openSession(deadline));
    const headers = { ...request.headers, 'idempotency-key': `${session.name}-${session.nextSequence}` };
    const output = parseHttpResponse(input, await this.#sendWithRetries({ ...request, headers }, deadline));
    session.nextSequence++;
    this.#idleSessions.push(session); // A failed write throws before this, so its session is never reused.
    return output;
  }

  async #openSession(deadline: number): Promise<Session> {
    const request = { method: 'POST', path: '/v1/sessions', query: '', headers: {}, body: '' };
    try {
      const { status, body } = await this.#sendWithRetries(request, deadline);
      if (status !== 201) throw new Error(`status ${status}`);
      const { idempotencyKey } = JSON.parse(body.toString()) as { idempotencyKey: string };
      // The server returns the session's first key. Its name is the part before the sequence number.
      return { name: idempotencyKey.slice(0, idempotencyKey.lastIndexOf('-')), nextSequence: 1 };
    } catch (cause) {
      throw new EraftError('ERAFT_UNAVAILABLE', 'cannot open a session', { cause });
    }
  }

  /** Sends the request, and retries on random nodes until a response is not retryable or the deadline passes. */
  async #sendWithRetries(
    request: HttpRequest,
    deadline: number,
    attemptMs = ATTEMPT_TIMEOUT_MS,
  ): Promise<HttpResponse> {
    const { clock, prng, addresses } = this.#options;
    for (let mayBeApplied = false; ; ) {
      const remainingMs = deadline - clock.now();
      const response = remainingMs <= 0 ? null : await this.#attempt(request, Math.min(remainingMs, attemptMs));
      if (response !== null && !isRetryable(response)) return response;
      // An attempt that was sent may have been applied, unless its error response says "not-applied".
      mayBeApplied ||= remainingMs > 0 && (response === null || !response.body.includes('"not-applied"'));
      if (clock.now() >= deadline) {
        const code = mayBeApplied ? 'ERAFT_OUTCOME_UNKNOWN' : 'ERAFT_UNAVAILABLE';
        throw new EraftError(code, response?.body.toString() ?? 'the request timed out');
      }
      this.#address = prng.pick(addresses);
      await new Promise<void>((resolve) => clock.after(RETRY_DELAY_MS * (1 + prng.next()), resolve));
    }
  }

  /** Sends the request once. Resolves to null after a timeout or a broken connection. */
  #attempt(request: HttpRequest, timeoutMs: number): Promise<HttpResponse | null> {
    const { id, clock, network } = this.#options;
    return new Promise((resolve) => {
      const abort = network.request({ id, clock }, this.#address, request, (response) => {
        timer.cancel();
        resolve(response);
      });
      const timer = clock.after(timeoutMs, () => {
        abort();
        resolve(null);
      });
    });
  }
}

interface Session {
  readonly name: string;
  nextSequence: number;
}

function isRetryable({ status }: HttpResponse): boolean {
  return status === 429 || status === 503 || status === 504;
}

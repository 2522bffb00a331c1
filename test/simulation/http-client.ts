// Simulates an application that uses the HTTP API. It sends to any node, and retries writes with the same idempotency
// key.
import { EraftError } from '../../ts/base/errors.js';
import type { Prng } from '../../ts/simulation/chance.js';
import type { ProcessClock } from '../../ts/simulation/virtual-clock.js';
import type { ClientNetwork } from './client-network.js';
import type { HttpRequest, HttpResponse } from './http-exchange.js';
import { isBackup, outputOf, requestOf } from './http-requests.js';
import type { Input, Output } from './linearizability/history.js';

export interface HttpClientOptions {
  readonly id: number;
  readonly clock: ProcessClock;
  readonly network: ClientNetwork;
  readonly chance: Prng;
  readonly addresses: readonly string[];
  /** The timeout of a call, including its retries. */
  readonly timeoutMs: number;
}

const PAUSE_MS = 20;
/** Longer than most responses take, and shorter than an election. */
const ATTEMPT_MS = 250;

export class HttpClient {
  readonly #o: HttpClientOptions;
  /** Sessions that are not in use. A session carries one write at a time. */
  readonly #sessions: Session[] = [];
  #address: string;

  constructor(options: HttpClientOptions) {
    this.#o = options;
    this.#address = options.chance.pick(options.addresses);
  }

  /** Makes one call. Rejects with an `EraftError` whose outcome accounts for all attempts. */
  async call(input: Input): Promise<Output> {
    const request = requestOf(input);
    if (request === null) throw new Error(`cannot express this ${input.op} as an HTTP request`);
    const until = this.#o.clock.now() + this.#o.timeoutMs;
    if (input.op === 'get' || input.op === 'scan')
      return outputOf(input, await this.#insist(request, until, isBackup(input) ? this.#o.timeoutMs : ATTEMPT_MS));
    const session = this.#sessions.pop() ?? (await this.#openSession(until));
    const headers = { ...request.headers, 'idempotency-key': `${session.name}-${session.next}` };
    const output = outputOf(input, await this.#insist({ ...request, headers }, until));
    session.next++;
    this.#sessions.push(session); // not reached on failure, so that session is never reused
    return output;
  }

  async #openSession(until: number): Promise<Session> {
    const opening = { method: 'POST', path: '/v1/sessions', query: '', headers: {}, body: '' };
    try {
      const { status, body } = await this.#insist(opening, until);
      if (status !== 201) throw new Error(`status ${status}`);
      const { idempotencyKey } = JSON.parse(body.toString()) as { idempotencyKey: string };
      return { name: idempotencyKey.slice(0, idempotencyKey.lastIndexOf('-')), next: 1 };
    } catch (cause) {
      throw new EraftError('ERAFT_UNAVAILABLE', 'cannot open a session', { cause });
    }
  }

  /** Retries the request on random nodes until the response is final or the deadline passes. */
  async #insist(request: HttpRequest, until: number, attemptMs = ATTEMPT_MS): Promise<HttpResponse> {
    const { clock, chance, addresses } = this.#o;
    for (let doubt = false; ; ) {
      const left = until - clock.now();
      const response = left <= 0 ? null : await this.#attempt(request, Math.min(left, attemptMs));
      if (response !== null && !isPassing(response)) return response;
      doubt ||= left > 0 && (response === null || !response.body.includes('"not-applied"'));
      if (clock.now() >= until) {
        const code = doubt ? 'ERAFT_OUTCOME_UNKNOWN' : 'ERAFT_UNAVAILABLE';
        throw new EraftError(code, response?.body.toString() ?? 'the request timed out');
      }
      this.#address = chance.pick(addresses);
      await new Promise<void>((resolve) => clock.after(PAUSE_MS * (1 + chance.next()), resolve));
    }
  }

  #attempt(request: HttpRequest, ms: number): Promise<HttpResponse | null> {
    const { id, clock, network } = this.#o;
    return new Promise((resolve) => {
      const leave = network.request({ id, clock }, this.#address, request, (response) => {
        timer.cancel();
        resolve(response);
      });
      const timer = clock.after(ms, () => {
        leave();
        resolve(null);
      });
    });
  }
}

interface Session {
  readonly name: string;
  next: number;
}

function isPassing({ status }: HttpResponse): boolean {
  return status === 429 || status === 503 || status === 504;
}

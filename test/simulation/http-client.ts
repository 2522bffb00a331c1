// A client that speaks HTTP as people's programs do: to any replica, and the same write again, under its key, until it is answered.
import { EraftError } from '../../ts/base/errors.js';
import type { Chance } from '../../ts/simulation/chance.js';
import type { ProcessClock } from '../../ts/simulation/virtual-clock.js';
import type { ClientNetwork } from './client-network.js';
import type { HttpRequest, HttpResponse } from './http-exchange.js';
import { isBackup, outputOf, requestOf } from './http-requests.js';
import type { Input, Output } from './linearizability/history.js';

export interface HttpClientOptions {
  readonly id: number;
  readonly clock: ProcessClock;
  readonly network: ClientNetwork;
  readonly chance: Chance;
  readonly addresses: readonly string[];
  /** Of a call, with all its attempts. */
  readonly timeoutMs: number;
}

const PAUSE_MS = 20;
/** Longer than most answers take, and shorter than an election. */
const ATTEMPT_MS = 250;

export class HttpClient {
  readonly #o: HttpClientOptions;
  /** Free sessions: each takes one write at a time. */
  readonly #sessions: Session[] = [];
  #address: string;

  constructor(options: HttpClientOptions) {
    this.#o = options;
    this.#address = options.chance.pick(options.addresses);
  }

  /** @throws EraftError (rejects) with the outcome of all attempts together */
  async call(input: Input): Promise<Output> {
    const request = requestOf(input);
    if (request === null) throw new Error(`HTTP has no ${input.op}`);
    const until = this.#o.clock.now() + this.#o.timeoutMs;
    if (input.op === 'get' || input.op === 'scan')
      return outputOf(input, await this.#insist(request, until, isBackup(input) ? this.#o.timeoutMs : ATTEMPT_MS));
    const session = this.#sessions.pop() ?? (await this.#openSession(until));
    const headers = { ...request.headers, 'idempotency-key': `${session.name}-${session.next}` };
    const output = outputOf(input, await this.#insist({ ...request, headers }, until));
    session.next++;
    this.#sessions.push(session); // one with a write in doubt is not used again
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
      throw new EraftError('ERAFT_UNAVAILABLE', 'no session was opened', { cause });
    }
  }

  /** Until there is an answer that more attempts would not change. */
  async #insist(request: HttpRequest, until: number, attemptMs = ATTEMPT_MS): Promise<HttpResponse> {
    const { clock, chance, addresses } = this.#o;
    for (let doubt = false; ; ) {
      const left = until - clock.now();
      const response = left <= 0 ? null : await this.#attempt(request, Math.min(left, attemptMs));
      if (response !== null && !isPassing(response)) return response;
      doubt ||= left > 0 && (response === null || !response.body.includes('"not-applied"'));
      if (clock.now() >= until) {
        const code = doubt ? 'ERAFT_OUTCOME_UNKNOWN' : 'ERAFT_UNAVAILABLE';
        throw new EraftError(code, response?.body.toString() ?? 'not answered in time');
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

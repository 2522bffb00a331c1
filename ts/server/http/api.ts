// The HTTP API, for curl and for languages without a client library. It is specified in docs/http.md. `buildRoutes`
// maps each path to its handler.
import { EraftError } from '../../base/errors.js';
import type { Logger } from '../../base/logger.js';
import { HTTP_CHANNEL } from '../../base/tracing.js';
import type { Caller } from '../../kv/access/access.js';
import { USERS_REQUEST_BYTES_MAX } from '../../proto/users.js';
import { credentialsOf } from '../credentials.js';
import type { FrontRequest, FrontResponse } from '../fronts/front.js';
import type { ServerLimits } from '../limits.js';
import type { Unread } from '../unread.js';
import { audited } from './acts.js';
import { demandPlace, type Exchange, type Handler, type Served, timeoutOf, VALUE_BYTES_MAX } from './exchange.js';
import { KEY_PATH, KEY_QUERY_PATH, keyRequest } from './key.js';
import { needsOfRequest } from './needs.js';
import { changeNodes, listNodes } from './nodes.js';
import { forbidden } from './origin.js';
import { PageFiles } from './page.js';
import { health, metrics, ready, status, trend } from './probes.js';
import { type Answer, answerOf, HttpProblem, json } from './problem.js';
import { scan } from './scan.js';
import { changeShards, listShards } from './shards.js';
import { makeSnapshot, streamSnapshot } from './snapshot.js';
import { badRequest, Query } from './text.js';
import { transact } from './transact.js';
import { changeUsers, listUsers, whoami } from './users.js';
import { forEventSource, watch } from './watch.js';

export interface HttpCounts {
  requests: number;
  inFlightNow: number;
  rejected: number;
}

/**
 * Limits the concurrent requests of one class. Long-lived downloads and watches have separate limits, so that they
 * cannot crowd out short requests.
 */
interface Places {
  readonly what: string;
  readonly max: number;
  taken: number;
}

interface Route {
  readonly handlers: ReadonlyMap<string, Handler>;
  /** Undefined if the route has no concurrency limit. */
  readonly places: Places | undefined;
  /** Zero if the route ignores request bodies. */
  readonly bodyBytesMax: number;
}

const NO_BODY = new Uint8Array(0);
const WITH_BODY: ReadonlySet<string> = new Set(['PUT', 'POST']);

export class HttpApi {
  readonly counts: HttpCounts = { requests: 0, inFlightNow: 0, rejected: 0 };
  readonly #limits: ServerLimits;
  readonly #unread: Unread;
  readonly #logger: Logger;
  readonly #loopback: boolean;
  readonly #routes: ReadonlyMap<string, Route>;
  readonly #page = new PageFiles();
  #served: Served | undefined;
  readonly #closing = new AbortController();
  #idle: (() => void) | undefined;

  /** @param isLoopbackOnly - True if the server listens only on a loopback address. */
  constructor(limits: ServerLimits, unread: Unread, logger: Logger, loopback: boolean) {
    this.#limits = limits;
    this.#unread = unread;
    this.#logger = logger;
    this.#loopback = loopback;
    this.#routes = routesOf(limits);
  }

  serve(served: Served): void {
    this.#served = served;
  }

  /** Handles one request. Never throws, and always sends a response eventually. */
  request(request: FrontRequest, response: FrontResponse): void {
    this.counts.requests += 1;
    this.counts.inFlightNow += 1;
    const isTraced = HTTP_CHANNEL.hasSubscribers && request.path.startsWith('/v1/');
    void (isTraced ? this.#answerTraced(request, response) : this.#answer(request, response)).finally(() => {
      this.counts.inFlightNow -= 1;
      if (this.counts.inFlightNow === 0) this.#idle?.();
    });
  }

  /** Returns the reason to reject a request from a web page of another site, or undefined if the request is allowed. */
  forbidden(request: Pick<FrontRequest, 'header'>): string | undefined {
    return forbidden(request, this.#loopback, () => this.#served?.service.status().address ?? '');
  }

  /** Rejects new requests, and waits at most `drainMs` for those in flight. */
  async close(): Promise<void> {
    this.#closing.abort();
    if (this.counts.inFlightNow === 0) return;
    await new Promise<void>((resolve) => {
      const timer = setTimeout(resolve, this.#limits.drainMs);
      this.#idle = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }

  #answerTraced(request: FrontRequest, response: FrontResponse): Promise<number> {
    const { method, path } = request;
    const known = this.#routes.has(path) ? path : undefined;
    return HTTP_CHANNEL.tracePromise(() => this.#answer(request, response), {
      method,
      route: path.startsWith(KEY_PATH) ? `${KEY_PATH}{key}` : known,
      traceparent: request.header('traceparent'),
      tracestate: request.header('tracestate'),
    });
  }

  /**
   * Runs the handler and sends its result or error. Returns the HTTP status, which is always 200 for a streamed
   * response.
   */
  async #answer(request: FrontRequest, response: FrontResponse): Promise<number> {
    const abort = new AbortController();
    response.onAborted = () => abort.abort();
    let answer: Answer | undefined;
    try {
      // Do not await anything before this call: the body must be requested in the turn in which the request arrived.
      answer = await this.#handle(request, response, abort.signal);
    } catch (error) {
      answer = answerOf(error, request.header('idempotency-key') !== '');
      if (answer.status === 429) this.counts.rejected += 1;
      if (answer.status === 500 || response.started) {
        this.#logger.error('HTTP request failed', {
          path: request.path.startsWith(KEY_PATH) ? KEY_PATH : request.path,
          error,
        });
      }
      if (request.path === '/v1/watch') answer = forEventSource(request, answer);
    }
    const code = answer === undefined || response.started ? 200 : answer.status;
    if (answer !== undefined && response.started) response.destroy();
    else if (answer !== undefined && !response.aborted) {
      const closing = this.#closing.signal.aborted ? { Connection: 'close' } : {};
      response.send(answer.status, { ...answer.headers, ...closing }, answer.body);
      this.#unread.set(response, answer.body.length, () => response.destroy());
    }
    await response.finished();
    this.#unread.set(response, 0, () => undefined);
    return code;
  }

  async #handle(request: FrontRequest, response: FrontResponse, signal: AbortSignal): Promise<Answer | undefined> {
    // The web console's files contain no data, so they skip the origin check. The console must load to show why its
    // requests are rejected.
    if (this.#page.has(request.path) && isGet(request.method)) return this.#page.answer(request);
    const reason = this.forbidden(request);
    if (reason !== undefined) throw new HttpProblem(403, 'FORBIDDEN', 'not-applied', reason);
    if (request.path === '/health' && isGet(request.method)) return health(this.#served);
    const route = this.#route(request.path);
    const handler = route.handlers.get(request.method);
    if (handler === undefined) throw notAllowed(request.method, route);
    const served = this.#served;
    const closing = this.#closing.signal;
    if (served === undefined || closing.aborted) {
      const state = served === undefined ? 'this node is still recovering its data' : 'the server is shutting down';
      throw new EraftError('ERAFT_UNAVAILABLE', `${state}; retry later or on another node`);
    }
    if (request.path === '/ready') return ready({ served }); // probes need no authentication
    // Revoking the credentials aborts reads and watches. A write in flight still gets its response.
    const dismiss = isGet(request.method) || request.path === '/v1/watch' ? () => response.destroy() : () => undefined;
    const credentials = credentialsOf(request.header('authorization'), request.certificate);
    const caller = served.service.access.authenticate({ protocol: 'http', socket: request, credentials, onRevoked: dismiss });
    if (EraftError.is(caller)) throw caller;
    try {
      // Read the body before taking a concurrency slot, so that a slow sender does not block other clients.
      const { bodyBytesMax, places } = route;
      const body = bodyBytesMax > 0 && WITH_BODY.has(request.method) ? await request.body(bodyBytesMax) : NO_BODY;
      const refusal = caller.authorize(
        needsOfRequest,
        { request, body },
        request.path.length + request.query.length + body.length,
      );
      if (refusal !== undefined) throw refusal;
      const answer = await inPlace(places, caller, (isCrowded) =>
        handler({ request, body, response, served, caller, unread: this.#unread, signal, closing, isCrowded }),
      );
      caller.recordBytesSent(answer?.body.length ?? 0);
      return answer;
    } finally {
      caller.close();
    }
  }

  #route(path: string): Route {
    const route = this.#routes.get(path.startsWith(KEY_PATH) ? KEY_QUERY_PATH : path);
    if (route !== undefined) return route;
    throw new HttpProblem(404, 'PATH_NOT_FOUND', 'not-applied', 'no such path; see docs/http.md for the available ones');
  }
}

function routesOf({
  httpRequestsMax,
  httpDownloadsMax,
  httpWatchesMax,
  httpBodyBytesMax,
}: ServerLimits): ReadonlyMap<string, Route> {
  const requests: Places = { what: 'HTTP requests are in flight', max: httpRequestsMax, taken: 0 };
  const downloads: Places = { what: 'scans and snapshot downloads are in flight', max: httpDownloadsMax, taken: 0 };
  const watches: Places = { what: 'watches are open', max: httpWatchesMax, taken: 0 };
  const route = (handlers: Readonly<Record<string, Handler>>, places?: Places, bodyBytesMax = 0): Route => {
    const byMethod = new Map(Object.entries(handlers));
    const get = byMethod.get('GET');
    if (get !== undefined && !byMethod.has('HEAD')) byMethod.set('HEAD', get);
    return { handlers: byMethod, places, bodyBytesMax };
  };
  const key = { GET: keyRequest, PUT: keyRequest, DELETE: keyRequest, POST: keyRequest };
  return new Map([
    [KEY_QUERY_PATH, route(key, requests, VALUE_BYTES_MAX)],
    ['/v1/transact', route({ POST: transact }, requests, httpBodyBytesMax)],
    ['/v1/sessions', route({ POST: openSession }, requests)],
    // A separate limit, so that a user who exhausts the shared one can still be removed.
    [
      '/v1/users',
      route({ GET: listUsers, POST: audited('users', changeUsers) }, { ...requests }, USERS_REQUEST_BYTES_MAX),
    ],
    ['/v1/whoami', route({ GET: whoami })],
    ['/v1/scan', route({ GET: scan }, downloads)],
    ['/v1/watch', route({ GET: watch, POST: watch }, watches, VALUE_BYTES_MAX)],
    [
      '/v1/snapshot',
      route({ GET: audited('backup', streamSnapshot), POST: audited('snapshot', makeSnapshot) }, downloads),
    ],
    ['/v1/cluster/nodes', route({ GET: listNodes, POST: audited('nodes', changeNodes) }, requests)],
    ['/v1/cluster/shards', route({ GET: listShards, POST: audited('shards', changeShards) }, requests)],
    ['/v1/trend', route({ GET: trend }, requests)],
    ['/v1/status', route({ GET: status })],
    ['/health', route({ GET: ({ served }) => health(served) })],
    ['/ready', route({ GET: ready })],
    ['/metrics', route({ GET: metrics })],
  ]);
}

/**
 * Runs `handle` in a slot of `concurrency`, or throws ERAFT_OVERLOADED. Its argument is true if over half of the slots
 * are in use.
 */
async function inPlace(
  places: Places | undefined,
  { fairShare }: Caller,
  handle: (isCrowded: boolean) => ReturnType<Handler>,
): Promise<Answer | undefined> {
  if (places === undefined) return await handle(false);
  if (places.taken >= places.max)
    throw new EraftError('ERAFT_OVERLOADED', `${places.max} ${places.what}, which is the limit of this server; retry later`);
  if (fairShare !== undefined && places.taken + fairShare.requiredReserve(places) >= places.max)
    throw new EraftError('ERAFT_OVERLOADED', `${places.taken} ${places.what}, and the remaining capacity is reserved for other users; retry later`);
  places.taken += 1;
  fairShare?.adjustUsage(places, 1);
  try {
    return await handle(2 * places.taken > places.max);
  } finally {
    places.taken -= 1;
    fairShare?.adjustUsage(places, -1);
  }
}

function isGet(method: string): boolean {
  return method === 'GET' || method === 'HEAD';
}

function notAllowed(method: string, { handlers }: Route): HttpProblem {
  const allow = [...handlers.keys()].join(', ');
  const why = `${method} is not allowed here; allowed: ${allow}`;
  return new HttpProblem(405, 'METHOD_NOT_ALLOWED', 'not-applied', why, {}, { Allow: allow });
}

async function openSession(exchange: Exchange): Promise<Answer> {
  const { request, served } = exchange;
  if (request.header('idempotency-key') !== '') throw badRequest('a request that opens a session must not have an Idempotency-Key');
  const query = new Query(request.query, ['key', 'timeout']);
  demandPlace(exchange, query.bytes('key') ?? '');
  const session = await served.idempotent.register(query.bytes('key'), timeoutOf(query));
  return json(201, { session, idempotencyKey: `${session}-1` });
}

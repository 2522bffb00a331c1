// The client-facing side of a simulated node. It runs the real WebSocket server code (`ConnectionHub`) and the real
// HTTP API on top of the node's key-value service, without sockets.
import type { Clock, Random } from '../../ts/base/clock.js';
import { SILENT_LOGGER } from '../../ts/base/logger.js';
import { KeyValueClient } from '../../ts/client/key-value-client.js';
import { type FrameService, LocalTransport } from '../../ts/client/local-transport.js';
import type { KvService } from '../../ts/kv/service.js';
import type { BackendRequest, BackendResponse } from '../../ts/server/backends/backend.js';
import { HttpApi } from '../../ts/server/http/api.js';
import { IdempotentWriter } from '../../ts/server/http/idempotent-writer.js';
import { keyValueWriter } from '../../ts/server/http/writes.js';
import type { ServerLimits } from '../../ts/server/limits.js';
import { ConnectionHub } from '../../ts/server/websocket/connection-hub.js';
import type { InvariantChecker } from './invariant-checker.js';

export interface ListenersDeps {
  readonly service: KvService;
  readonly clock: Clock;
  readonly random: Random;
  readonly limits: ServerLimits;
  /** Observes the frames between the HTTP API and the key-value service. */
  readonly checker: Pick<InvariantChecker, 'onRequest' | 'onResponse'>;
  /** Called when a promise may have settled, so that its continuations run before virtual time advances. */
  readonly onPromiseSettled: () => void;
}

export class SimulatedListeners {
  readonly hub: ConnectionHub;
  readonly http: HttpApi;
  readonly #deps: ListenersDeps;
  #deferred: (() => void)[] = [];

  constructor(deps: ListenersDeps) {
    this.#deps = deps;
    const { service, clock, random, limits, onPromiseSettled } = deps;
    const defer = (run: () => void): void => {
      if (this.#deferred.push(run) === 1) clock.endOfTurn(() => this.#flush());
    };
    this.hub = new ConnectionHub(limits, SILENT_LOGGER, { clock, defer });
    this.hub.attach(service);
    const { responseMemory } = this.hub;
    responseMemory.onRead = () => service.resumeReads();
    this.http = new HttpApi(limits, responseMemory, SILENT_LOGGER, true);
    const clientClock = notifyingClock(clock, onPromiseSettled);
    const checkedService = observedService(deps);
    const kv = new KeyValueClient({
      transport: new LocalTransport(checkedService, () => responseMemory.sendCapacityFor(0)),
      clock: clientClock,
      keepAliveClock: clientClock,
      random,
    });
    this.http.attach({
      service,
      kv,
      cluster: kv.cluster,
      users: kv.users,
      write: keyValueWriter(kv),
      idempotentWriter: new IdempotentWriter(checkedService, random, clock),
      status: () => service.clusterStatus(),
      trend: () => [],
      metrics: async () => ({ type: 'text/plain', text: '' }),
    });
  }

  request(request: BackendRequest, response: BackendResponse): void {
    this.http.handleRequest(request, response);
    if (request.path === '/v1/snapshot') this.#settleUntilDone();
  }

  /**
   * Lets promise continuations run every virtual millisecond until no request is in flight. A backup needs this,
   * because it advances through a chain of promises that no simulated event signals.
   */
  #settleUntilDone(): void {
    this.#deps.onPromiseSettled();
    if (this.http.stats.inFlight > 0) this.#deps.clock.after(1, () => this.#settleUntilDone());
  }

  /** Shuts down gracefully: sends the pending responses, then closes the connections. */
  close(): void {
    this.#flush();
    void this.hub.close();
    this.#flush();
  }

  #flush(): void {
    const callbacks = this.#deferred;
    this.#deferred = [];
    for (const run of callbacks) run();
  }
}

/** Wraps `clock` so that `onPromiseSettled` is called after each of its callbacks. */
function notifyingClock(clock: Clock, onPromiseSettled: () => void): Clock {
  const withNotification = (run: () => void) => (): void => {
    run();
    onPromiseSettled();
  };
  return {
    now: () => clock.now(),
    after: (ms, run) => clock.after(ms, withNotification(run)),
    endOfTurn: (run) => clock.endOfTurn(withNotification(run)),
  };
}

/**
 * Wraps the service to report each request and response to the checker, and to signal that a promise may have settled.
 */
function observedService({ service, checker, onPromiseSettled }: ListenersDeps): FrameService {
  return {
    handle: (frame, connection) => {
      checker.onRequest(connection, frame);
      service.handle(frame, {
        get alive() {
          return connection.alive;
        },
        get sendCapacity() {
          return connection.sendCapacity ?? 'any';
        },
        reply: (response) => {
          checker.onResponse(connection, response);
          connection.reply(response);
          onPromiseSettled();
        },
      });
    },
  };
}

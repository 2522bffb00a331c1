// The client-facing side of a simulated node. It runs the real WebSocket server code (`ConnectionHub`) and the real
// HTTP API on top of the node's key-value service, without sockets.
import type { Clock, Random } from '../../ts/base/clock.js';
import { SILENT_LOGGER } from '../../ts/base/logger.js';
import { KeyValueClient } from '../../ts/client/key-value-client.js';
import { type FrameService, LocalTransport } from '../../ts/client/local-transport.js';
import type { KvService } from '../../ts/kv/service.js';
import type { BackendRequest, BackendResponse } from '../../ts/server/backends/backend.js';
import { SYSTEM_ENVIRONMENT } from '../../ts/server/environment.js';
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
  /** Makes the simulator run pending promise continuations (drain the microtask queue) before virtual time advances. */
  readonly requestMicrotaskDrain: () => void;
}

export class SimulatedListeners {
  readonly hub: ConnectionHub;
  readonly http: HttpApi;
  readonly #deps: ListenersDeps;
  /** The callbacks that the hub has postponed to the end of this event-loop iteration, such as sending responses. */
  #deferred: (() => void)[] = [];

  constructor(deps: ListenersDeps) {
    this.#deps = deps;
    const { service, clock, random, limits, requestMicrotaskDrain } = deps;
    const defer = (run: () => void): void => {
      if (this.#deferred.push(run) === 1) clock.endOfTurn(() => this.#runDeferred());
    };
    this.hub = new ConnectionHub(limits, SILENT_LOGGER, { clock, defer });
    this.hub.attach(service);
    const { responseMemory } = this.hub;
    // A node postpones key-value reads while unconsumed responses use too much memory. `onRead` is called when a client
    // has consumed some.
    responseMemory.onRead = () => service.resumeReads();
    this.http = new HttpApi(limits, responseMemory, SILENT_LOGGER, /* isLoopbackOnly */ true, clock);
    const clientClock = drainingClock(clock, requestMicrotaskDrain);
    const serviceWithChecker = observedService(deps);
    // The HTTP API reaches the service through an in-process client. `sendCapacityFor` tells the service what size of
    // response the client can accept now.
    const kv = new KeyValueClient({
      transport: new LocalTransport(serviceWithChecker, () => responseMemory.sendCapacityFor(/* unreadBytes */ 0)),
      clock: clientClock,
      keepAliveClock: clientClock,
      random,
    });
    this.http.attach({
      environment: { ...SYSTEM_ENVIRONMENT, clock: clientClock, keepAliveClock: clientClock, random },
      service,
      kv,
      cluster: kv.cluster,
      users: kv.users,
      write: keyValueWriter(kv),
      idempotentWriter: new IdempotentWriter(serviceWithChecker, random, clientClock),
      status: () => service.clusterStatus(),
      trend: () => [], // The metrics history is empty in the simulator.
      metrics: async () => ({ type: 'text/plain', text: '' }),
    });
  }

  request(request: BackendRequest, response: BackendResponse): void {
    this.http.handleRequest(request, response);
    const isBackup = request.path === '/v1/snapshot';
    if (isBackup) this.#drainMicrotasksUntilIdle();
  }

  /**
   * Lets promise continuations run every virtual millisecond until no request is in flight. A backup needs this,
   * because it is a chain of promises, and no simulated event requests a drain between its steps.
   */
  #drainMicrotasksUntilIdle(): void {
    this.#deps.requestMicrotaskDrain();
    if (this.http.stats.inFlight > 0) this.#deps.clock.after(1, () => this.#drainMicrotasksUntilIdle());
  }

  /** Shuts down gracefully: sends the pending responses, then closes the connections. */
  close(): void {
    this.#runDeferred();
    void this.hub.close();
    this.#runDeferred();
  }

  #runDeferred(): void {
    const callbacks = this.#deferred;
    this.#deferred = [];
    for (const run of callbacks) run();
  }
}

/** Wraps `clock` so that `requestMicrotaskDrain` is called after each of its callbacks. */
function drainingClock(clock: Clock, requestMicrotaskDrain: () => void): Clock {
  const withDrain = (run: () => void) => (): void => {
    run();
    requestMicrotaskDrain();
  };
  return {
    now: () => clock.now(),
    after: (ms, run) => clock.after(ms, withDrain(run)),
    endOfTurn: (run) => clock.endOfTurn(withDrain(run)),
  };
}

/**
 * Wraps the service to report each request and response to the checker. The wrapper also requests a microtask drain
 * after each response, because a response may resolve a promise.
 */
function observedService({ service, checker, requestMicrotaskDrain }: ListenersDeps): FrameService {
  return {
    get isStopped() {
      return service.isStopped;
    },
    handle: (frame, connection) => {
      checker.onRequest(connection, frame);
      service.handle(frame, {
        get alive() {
          return connection.alive;
        },
        get sendCapacity() {
          // 'any' means that the connection can accept a response of any size.
          return connection.sendCapacity ?? 'any';
        },
        reply: (response) => {
          checker.onResponse(connection, response);
          connection.reply(response);
          requestMicrotaskDrain();
        },
      });
    },
  };
}

// The worker's counterpart of `WorkerHost` (worker-host.ts).
import type { MessagePort } from 'node:worker_threads';
import { EraftError } from '../../base/errors.js';
import { publishRoutes } from '../../threads/direct-reads.js';
import { NODE_STATE_TOPIC, ThreadLink, UNREAD_BYTES_MAX } from '../../threads/link.js';
import { sendTraces } from '../../threads/trace-relay.js';
import type { NodeState } from '../node-handle.js';
import { LocalHost } from '../node-host.js';
import type { ServeOptions, ServerHandle } from '../serve.js';
import type { ApplicationMethods, HostMethods, WorkerData } from './protocol.js';

/** Runs a `LocalHost`, and connects it to the application's thread: its frames, calls, state and events. */
export class HostRelay {
  readonly #data: WorkerData;
  readonly #link: ThreadLink<ApplicationMethods>;
  /** Set by `#open`. The application's thread sends no other call or frame before `open` has returned. */
  #host!: LocalHost;
  #sentState: NodeState | undefined;
  #server: ServerHandle | undefined;
  /** Counts how often the transport has come up. */
  #connectionId = 0;

  constructor(port: MessagePort, data: WorkerData) {
    const withState = <T>(result: Promise<T>): Promise<T> => result.finally(() => this.#sendState());
    const methods: HostMethods = {
      open: () => this.#open(),
      ready: (timeoutMs) => withState(this.#host.ready(timeoutMs)),
      report: (name) => withState(this.#host.report(name)),
      serve: (options) => withState(this.#serve(options)),
      closeServer: () => withState(this.#server?.close() ?? Promise.resolve()),
      close: () => withState(this.#host.close()),
    };
    this.#data = data;
    this.#link = new ThreadLink({
      port,
      memory: data.linkMemory,
      side: 'worker',
      methods,
      // The client treats the requests of an earlier connection as lost, and decides itself whether to resend them.
      onFrame: (connectionId, frame) => connectionId === this.#connectionId && this.#host.transport.send(frame),
      onDrained: () => this.#host?.transport.resumeReads(),
    });
    sendTraces(this.#link);
  }

  async #open(): Promise<void> {
    const logger = this.#data.hasLogger ? this.#link.logger : undefined;
    // A sole voter's lease needs no clock assumption, and lets the application's thread read a single-node store.
    this.#host = await LocalHost.open({ ...this.#data.options, logger }, { leasesSoleVoter: true });
    this.#sendState();
    this.#shareStorage();
    this.#relayEvents();
    this.#relayTransport();
  }

  async #serve(options: ServeOptions): ReturnType<HostMethods['serve']> {
    if (options?.server === 'uws')
      throw new EraftError(
        'ERAFT_CONFIG',
        "uWebSockets.js cannot run in the store's worker thread, because it aborts the process when that thread ends. Remove the server option, or open the store with thread: 'caller'",
      );
    this.#server = await this.#host.serve(options);
    return { address: this.#server.address, redisAddress: this.#server.redisAddress };
  }

  #relayTransport(): void {
    const { transport } = this.#host;
    transport.limitResponses(() => (this.#link.unreadBytes < UNREAD_BYTES_MAX ? 'any' : 'none'));
    transport.open({
      onUp: () => this.#link.notifyLatest('up', 'onUp', ++this.#connectionId),
      onDown: (reason) => this.#link.notifyLatest('down', 'onDown', reason),
      onFrame: (frame) => {
        this.#sendState();
        this.#link.sendFrame(this.#connectionId, frame);
      },
      // A local transport never loses individual requests, and only the Store ends it.
      onRequestsLost: () => undefined,
      onEnded: () => undefined,
    });
  }

  #relayEvents(): void {
    const { events } = this.#host;
    events.on('status', () => this.#sendState());
    events.on('takeover', () => this.#shareStorage());
    for (const name of ['leader', 'state', 'takeover'] as const)
      events.on(name, (...args: unknown[]) => {
        this.#sendState();
        this.#link.notifyLatest(name, 'onEvent', name, args);
      });
    events.on('failed', (error) => {
      this.#sendState();
      this.#link.notify('onFailed', error);
    });
  }

  /** Updates the Store's `leader` and `role` before each event and, unless the link is congested, each response. */
  #sendState(): void {
    const { nodeId, clusterId, leader, role } = this.#host.state;
    const sent = this.#sentState;
    if (sent?.role === role && sent.clusterId === clusterId && sent.leader === leader) return;
    this.#sentState = { nodeId, clusterId, leader, role };
    this.#link.notifyLatest(NODE_STATE_TOPIC, 'onState', this.#sentState);
  }

  /** Lets the application's thread read from the storage, if this worker owns the directory. */
  #shareStorage(): void {
    const { node } = this.#host;
    if (node === undefined) return;
    this.#link.notify('onStorage', node.storageToken);
    // Some changes of the role, such as those of the membership state, have no event.
    node.service.onEachTick(() => this.#sendState());
    publishRoutes(node.service.readRoutes, this.#data.readSlots, (routes, version) =>
      this.#link.notifyLatest('routes', 'onRoutes', routes, version),
    );
  }
}

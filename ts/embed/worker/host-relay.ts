// The worker's counterpart of `WorkerHost` (worker-host.ts).
import { EraftError } from '../../base/errors.js';
import type { NodeState } from '../node-handle.js';
import type { LocalHost } from '../node-host.js';
import type { ServeOptions, ServerHandle } from '../serve.js';
import type { ApplicationPort } from './application-port.js';
import { framesOf } from './frame-batcher.js';
import { type HostCall, SLOT } from './protocol.js';

/** Connects the worker's `LocalHost` to the application's thread: its frames, calls, state and events. */
export class HostRelay {
  readonly #host: LocalHost;
  readonly #port: ApplicationPort;
  readonly #slots: Int32Array;
  #sentState: NodeState | undefined;
  #server: ServerHandle | undefined;
  /** Counts how often the transport has come up. */
  #connectionId = 0;
  /** The connection on which the application's thread is sending. */
  #senderConnectionId: number | undefined;

  constructor(host: LocalHost, port: ApplicationPort, slots: Int32Array) {
    this.#host = host;
    this.#port = port;
    this.#slots = slots;
    this.#sendState();
    this.#shareStorage();
    this.#relayEvents();
    this.#relayTransport();
  }

  onFrames(message: ArrayBuffer): void {
    // The client treats the requests of an earlier connection as lost, and decides itself whether to resend them.
    if (this.#senderConnectionId !== this.#connectionId) return;
    for (const frame of framesOf(message)) this.#host.transport.send(frame);
  }

  onConnected(connectionId: number): void {
    this.#senderConnectionId = connectionId;
  }

  onDrained(): void {
    this.#host.transport.resumeReads();
  }

  async call(call: HostCall): Promise<unknown> {
    try {
      if (call.method === 'ready') return await this.#host.ready(call.timeoutMs);
      if (call.method === 'metrics') return await this.#host.metrics();
      if (call.method === 'serve') return await this.#serve(call.options);
      return await (call.method === 'closeServer' ? this.#server : this.#host)?.close();
    } finally {
      this.#sendState();
    }
  }

  async #serve(options: ServeOptions): Promise<Pick<ServerHandle, 'address' | 'redisAddress'>> {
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
    transport.limitResponses(() => this.#port.sendCapacity);
    transport.open({
      onUp: () => this.#port.sendLatest('up', { kind: 'up', connectionId: ++this.#connectionId }),
      onDown: (reason) => this.#port.sendLatest('down', { kind: 'down', reason }),
      onFrame: (frame) => {
        this.#sendState();
        this.#port.frames.send(frame);
      },
      // A local transport loses no single requests, and only the Store ends it.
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
        this.#port.sendLatest(name, { kind: 'event', name, args });
      });
    events.on('failed', (error) => {
      this.#sendState();
      this.#port.send({ kind: 'failed', error });
    });
  }

  /** Updates the Store's `leader` and `role` before each event and, unless the port is congested, each response. */
  #sendState(): void {
    const { nodeId, clusterId, leader, role } = this.#host.state;
    const sent = this.#sentState;
    if (sent?.role === role && sent.clusterId === clusterId && sent.leader === leader) return;
    this.#sentState = { nodeId, clusterId, leader, role };
    this.#port.sendLatest('status', { kind: 'status', state: this.#sentState });
  }

  /** Lets the application's thread read from the storage (direct-reads.ts), if this worker owns the directory. */
  #shareStorage(): void {
    const { node } = this.#host;
    if (node === undefined) return;
    this.#port.send({ kind: 'storage', token: node.storageToken });
    // Some changes of the role, such as those of the membership state, have no event.
    node.service.onEachTick(() => this.#sendState());
    let countedReads = 0;
    node.service.readRoutes.subscribe({
      onRoutes: (routes) => {
        const version = (Atomics.add(this.#slots, SLOT.routesVersion, 1) + 1) | 0;
        this.#port.sendLatest('routes', { kind: 'routes', routes, version });
      },
      takeReadCount: () => {
        const previous = countedReads;
        countedReads = Atomics.load(this.#slots, SLOT.directReads);
        return (countedReads - previous) >>> 0;
      },
    });
  }
}

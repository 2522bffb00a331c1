// The simulated network between clients and nodes. A WebSocket delivers whole messages in order. An HTTP connection
// carries one request.
import type { Dial, MessageSocket } from '../../ts/client/network/replica-socket.js';
import type { WebSocketEvents } from '../../ts/client/network/web-socket.js';
import { type BatchSummary, decodeBatchSummary } from '../../ts/proto/command-batch.js';
import { FRAME, frameBody } from '../../ts/proto/frame.js';
import { copySlice } from '../../ts/proto/table.js';
import type { ConnectionEvents, BackendSocket } from '../../ts/server/fronts/front.js';
import { FrameInbox, INBOX_FULL } from '../../ts/server/fronts/inbox.js';
import type { RequestMemory } from '../../ts/server/held.js';
import type { ServerLimits } from '../../ts/server/limits.js';
import type { Trace } from '../../ts/simulation/trace.js';
import type { ProcessClock, VirtualTime } from '../../ts/simulation/virtual-clock.js';
import { Doors } from './doors.js';
import { HttpExchange, type HttpPlace, type HttpRequest, type HttpResponse } from './http-exchange.js';
import { clientAddressOf, type Replica } from './replica.js';
import type { Watch } from './watch.js';
import { Wire, type WireOptions } from './wire.js';

export interface ClientNetworkOptions {
  readonly time: VirtualTime;
  readonly trace: Trace;
  /** Returns the current nodes. */
  readonly replicas: () => readonly Replica[];
  /** Observes every frame that a client or a node sends. */
  readonly watch: Pick<Watch, 'asked' | 'answered'>;
  /** Draws a one-way latency. */
  readonly latencyMs: () => number;
  /** The limits of the nodes' servers. */
  readonly limits: ServerLimits;
  readonly random: () => number;
  /** Called when a promise may have settled, so that its continuations run before virtual time advances. */
  readonly onSettle: () => void;
}

export class ClientNetwork {
  readonly options: ClientNetworkOptions;
  /** The node that most recently had each address. */
  readonly #byAddress = new Map<string, Replica>();
  readonly #cut = new Map<number, ReadonlySet<number>>(); // node id to the clients that cannot reach it
  /** The header of the last batch that any client sent in a session. Used by the fault that guesses session ids. */
  lastBatch: BatchSummary | null = null;
  readonly #wires = new Set<Wire>();
  readonly #doors = new WeakMap<ProcessClock, Doors>();
  readonly #place: HttpPlace = {
    serve: (replica, request, response) => this.doorsOf(replica).request(request, response),
    note: (from, to, bytes) => this.options.trace.bytes(from, to, bytes),
    forget: (wire) => this.forget(wire),
    onSettle: () => this.options.onSettle(),
  };

  constructor(options: ClientNetworkOptions) {
    this.options = options;
  }

  /** Returns the dial function for a client, whose event loop runs on `clock`. */
  dialOf(client: number, clock: ProcessClock): Dial {
    return ({ address }, events) => {
      const wire = new Connection(this, this.#wireOptions(client, clock, address), events);
      this.#wires.add(wire);
      return wire;
    };
  }

  /**
   * Sends one HTTP request, and returns a function that aborts it. `done` is called once in the client's process, with
   * null if the connection broke.
   */
  request(
    client: { readonly id: number; readonly clock: ProcessClock },
    address: string,
    request: HttpRequest,
    done: (response: HttpResponse | null) => void,
  ): () => void {
    const wire = new HttpExchange(this.#place, this.#wireOptions(client.id, client.clock, address), request, done);
    this.#wires.add(wire);
    return () => wire.abandon();
  }

  #wireOptions(client: number, clock: ProcessClock, address: string): WireOptions {
    const { time, latencyMs, replicas } = this.options;
    const replica = replicas().find(({ place }) => clientAddressOf(place) === address) ?? this.#byAddress.get(address);
    if (replica === undefined) throw new Error(`no node has ever listened at ${address}`);
    this.#byAddress.set(address, replica);
    const isCut = (one: number, other: number): boolean => this.isCut(one, other);
    return { time, latencyMs, isCut, client, clock, replica };
  }

  /** Returns the listeners of the node's current process, and creates them on first use. */
  doorsOf({ node, clock }: Replica): Doors {
    if (node === null || clock === null) throw new Error('cannot accept a connection: the node is not running');
    let doors = this.#doors.get(clock);
    if (doors === undefined) {
      const { limits, random, watch, onSettle } = this.options;
      doors = new Doors({ service: node.service, clock, random, limits, watch, onSettle });
      this.#doors.set(clock, doors);
    }
    return doors;
  }

  /** Resets the connections to earlier processes on the node's machine. */
  started(replica: Replica): void {
    this.#byAddress.set(clientAddressOf(replica.place), replica);
    for (const wire of [...this.#wires]) if (wire.replica.place === replica.place) wire.noticeRestart(replica);
  }

  /** Closes the listeners of a node that is shutting down gracefully, after it has sent its last responses. */
  stopping({ clock }: Replica): void {
    if (clock !== null) this.#doors.get(clock)?.close();
  }

  /** Partitions the clients from the node until `heal` is called. */
  cut(replica: number, clients: readonly number[]): void {
    this.#cut.set(replica, new Set(clients));
  }

  /** Ends the node's partition, and breaks the connections that lost data during it. */
  mend(replica: number): void {
    this.#cut.delete(replica);
    for (const wire of this.#wires) if (wire.replica.id === replica) wire.noticeLoss();
  }

  heal(): void {
    for (const replica of [...this.#cut.keys()]) this.mend(replica);
  }

  isCut(client: number, replica: number): boolean {
    return this.#cut.get(replica)?.has(client) === true;
  }

  /** Breaks all connections of a client. */
  reset(client: number): void {
    for (const wire of [...this.#wires]) if (wire.client === client) wire.break('reset by peer');
  }

  forget(wire: Wire): void {
    this.#wires.delete(wire);
  }
}

/** Both ends of a simulated WebSocket. The class itself is the client's socket. */
class Connection extends Wire implements MessageSocket {
  readonly #network: ClientNetwork;
  readonly #events: WebSocketEvents;
  #end: ServerEnd | null = null;

  constructor(network: ClientNetwork, options: WireOptions, events: WebSocketEvents) {
    super(options);
    this.#network = network;
    this.#events = events;
    this.dial(() => this.#accept());
  }

  #accept(): void {
    const { hub } = this.#network.doorsOf(this.replica);
    const refusal = hub.checkUpgrade();
    if (refusal !== undefined) {
      this.back(() => this.break(`HTTP status ${refusal.status}`));
      return;
    }
    this.#end = new ServerEnd(this, this.#network.options.limits, hub.requestMemory);
    this.#end.attach(hub.open(this.#end));
    this.back(() => this.#events.onOpen());
  }

  // ---- Client side

  send(payload: Uint8Array): void {
    const frame = copySlice(payload, 0, payload.length); // the client reuses its buffer while the frame is in flight
    this.#network.options.watch.asked(this, frame);
    if (frame[0] === FRAME.write) {
      const head = decodeBatchSummary(frameBody(frame));
      if (head.session !== 0) this.#network.lastBatch = head;
    }
    this.toProcess(() => {
      this.#network.options.trace.bytes(-this.client, this.replica.id, frame);
      this.#end?.arrived(frame);
    });
  }

  ping(): void {
    this.toProcess(() => this.back(() => this.#events.onActivity()));
  }

  close(): void {
    this.terminate();
  }

  terminate(): void {
    if (this.over) return;
    this.#forget();
  }

  break(why: string): void {
    if (this.over) return;
    this.#forget();
    this.clock.poll(() => this.#events.onClosed(why));
  }

  #forget(): void {
    this.over = true;
    this.#network.forget(this);
    this.leave(() => this.#end?.left());
  }

  // ---- Called by ServerEnd

  carry(frame: Uint8Array, arrived: () => void): void {
    this.#network.options.watch.answered(this, frame);
    this.back(() => {
      this.#network.options.trace.bytes(this.replica.id, -this.client, frame);
      arrived();
      this.#events.onMessage(frame, true);
    });
  }

  hangUp(why: string): void {
    this.back(() => this.break(why));
  }

  /** Runs `run` in the server's process after one network latency. */
  told(run: () => void): void {
    this.leave(run);
  }
}

const ABNORMAL = 1006;

/** The server's side of a WebSocket, as the connection layer sees it. */
class ServerEnd implements BackendSocket {
  readonly remote: string;
  /** Bytes that were sent but have not reached the client yet. */
  bufferedBytes = 0;
  readonly #wire: Connection;
  readonly #inbox: FrameInbox;
  readonly #bytesMax: number;
  #events: ConnectionEvents | null = null;
  #paused = false;

  constructor(wire: Connection, { pausedBytesMax, bufferedBytesMax }: ServerLimits, held: RequestMemory) {
    this.#wire = wire;
    this.#bytesMax = bufferedBytesMax;
    this.remote = `client ${wire.client}`;
    this.#inbox = new FrameInbox(pausedBytesMax, held, (bytes, binary) => this.#events?.onFrame(bytes, binary));
  }

  attach(events: ConnectionEvents): void {
    this.#events = events;
  }

  arrived(frame: Uint8Array): void {
    if (!this.#inbox.receive(frame, true)) this.close(INBOX_FULL.code, INBOX_FULL.reason);
  }

  left(code = ABNORMAL): void {
    const events = this.#events;
    this.#events = null;
    this.#inbox.clear();
    events?.onClose(code);
  }

  send(frames: readonly Uint8Array[]): boolean {
    if (this.#events === null) return false;
    for (const frame of frames) {
      const { length } = frame;
      this.bufferedBytes += length;
      this.#wire.carry(frame, () => {
        this.bufferedBytes -= length;
        if (this.#paused || this.bufferedBytes === 0) this.#wire.told(() => this.#events?.onDrain());
      });
    }
    if (this.bufferedBytes <= this.#bytesMax) return true;
    this.terminate();
    return false;
  }

  pause(): void {
    this.#paused = true;
    this.#inbox.pause();
  }

  resume(): void {
    this.#paused = false;
    this.#inbox.resume();
  }

  close(code: number, reason: string): void {
    this.#wire.hangUp(reason);
    this.#wire.told(() => this.left(code));
  }

  terminate(): void {
    this.#wire.hangUp('reset by peer');
    this.#wire.told(() => this.left());
  }
}

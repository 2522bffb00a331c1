// The simulated network between clients and nodes. A WebSocket delivers whole messages in order. An HTTP connection
// carries one request (http-exchange.ts), and a Redis connection carries bytes (redis-socket.ts).
//
// A `ProcessClock` stands for one process: `clock.poll(run)` runs an I/O callback in it. In the trace (the run's event
// log), nodes have positive ids and clients negative ones.

import { HandshakeRejectedError } from '../../ts/client/transport/handshake.js';
import type { Dial, MessageSocket } from '../../ts/client/transport/node-socket.js';
import type { WebSocketEvents } from '../../ts/client/transport/web-socket.js';
import { splitBundle } from '../../ts/proto/bundle.js';
import { type BatchSummary, decodeBatchSummary } from '../../ts/proto/command-batch.js';
import { FRAME, frameBody } from '../../ts/proto/frame.js';
import { copySlice } from '../../ts/proto/table-reader.js';
import type { BackendSocket, ConnectionEvents } from '../../ts/server/backends/backend.js';
import { FrameInbox, INBOX_FULL } from '../../ts/server/frame-inbox.js';
import type { ServerLimits } from '../../ts/server/limits.js';
import type { RequestPool } from '../../ts/server/pools.js';
import type { Trace } from '../../ts/simulation/trace.js';
import type { ProcessClock, VirtualTime } from '../../ts/simulation/virtual-clock.js';
import { type ConnectionOptions, SimulatedConnection } from './connection.js';
import { createDirectReadQueue } from './direct-reads.js';
import { HttpExchange, type HttpRequest, type HttpResponse } from './http-exchange.js';
import type { InvariantChecker } from './invariant-checker.js';
import { SimulatedListeners } from './listeners.js';
import { clientAddressOf, type SimulatedNode } from './node.js';
import { RedisSocket, type RedisSocketEvents } from './redis-socket.js';

/** A client's process. Partitions and connection resets select clients by `id`. */
export interface ClientProcess {
  readonly id: number;
  readonly clock: ProcessClock;
}

export interface ClientNetworkOptions {
  readonly time: VirtualTime;
  readonly trace: Trace;
  /** Returns the current nodes. */
  readonly nodes: () => readonly SimulatedNode[];
  /** Observes every frame that a client or a node sends. */
  readonly checker: Pick<InvariantChecker, 'onRequest' | 'onResponse'>;
  /** Draws a one-way latency. */
  readonly latencyMs: () => number;
  /** The limits of the nodes' servers. */
  readonly limits: ServerLimits;
  /** See `RunOptions.directReads`. */
  readonly directReads?: boolean;
  readonly random: () => number;
}

export class ClientNetwork {
  readonly options: ClientNetworkOptions;
  /** The node that most recently listened at each address. */
  readonly #lastNodeByAddress = new Map<string, SimulatedNode>();
  readonly #partitions = new Map<number, ReadonlySet<number>>(); // node id to the clients that cannot reach it
  /**
   * The summary of the last batch of writes that any client sent. If that batch has a session, the `guess-session`
   * fault uses it to forge the session's next batch.
   */
  lastBatch: BatchSummary | null = null;
  readonly #connections = new Set<SimulatedConnection>();
  readonly #listeners = new WeakMap<ProcessClock, SimulatedListeners>();

  constructor(options: ClientNetworkOptions) {
    this.options = options;
  }

  /** Returns the dial function for a client, whose event loop runs on `clock`. */
  dialerFor(client: number, clock: ProcessClock): Dial {
    return ({ address, token }, events) => {
      const connection = new SimulatedWebSocket(this, this.#connectionOptions(client, clock, address), token, events);
      this.#connections.add(connection);
      return connection;
    };
  }

  /**
   * Sends one HTTP request, and returns a function that aborts it. `done` is called once in the client's process, with
   * null if the connection broke. Before that, `onChunk` receives the parts of a streamed body as they arrive.
   */
  request(
    client: ClientProcess,
    address: string,
    request: HttpRequest,
    done: (response: HttpResponse | null) => void,
    onChunk?: (chunk: Buffer) => void,
  ): () => void {
    const connection = new HttpExchange(this, this.#connectionOptions(client.id, client.clock, address), request, {
      done,
      onChunk,
    });
    this.#connections.add(connection);
    return () => connection.abort();
  }

  /** Connects to the Redis port of the node whose client address is `address`. */
  connectRedis({ id, clock }: ClientProcess, address: string, events: RedisSocketEvents): RedisSocket {
    const connection = new RedisSocket(this, this.#connectionOptions(id, clock, address), events);
    this.#connections.add(connection);
    return connection;
  }

  #connectionOptions(client: number, clientClock: ProcessClock, address: string): ConnectionOptions {
    const { time, latencyMs, nodes } = this.options;
    // Each address belongs to a machine (a host that a later node can reuse). If the machine has no node now, the
    // connection goes to its last node, which is stopped and refuses it.
    const node =
      nodes().find(({ machineId }) => clientAddressOf(machineId) === address) ?? this.#lastNodeByAddress.get(address);
    if (node === undefined) throw new Error(`no node has ever listened at ${address}`);
    this.#lastNodeByAddress.set(address, node);
    const isPartitioned = (clientId: number, nodeId: number): boolean => this.isPartitioned(clientId, nodeId);
    return { time, latencyMs, isPartitioned, client, clientClock, node };
  }

  /** Returns the listeners of the node's latest process, or undefined until `onNodeStarted` is called for it. */
  listenersOf({ clock }: SimulatedNode): SimulatedListeners | undefined {
    return clock === null ? undefined : this.#listeners.get(clock);
  }

  /** Opens the listeners of the node's new process, and resets the connections to earlier processes on its machine. */
  async onNodeStarted(node: SimulatedNode): Promise<void> {
    const { kvNode, storage, clock } = node;
    if (kvNode === null || storage === null || clock === null) throw new Error(`node ${node.id} is not running`);
    const { limits, random, checker } = this.options;
    const directReads = this.options.directReads
      ? createDirectReadQueue(kvNode.service, storage, clock, random)
      : undefined;
    const listeners = new SimulatedListeners({
      kvNode,
      clock,
      unixMs: node.unixMs,
      random,
      limits,
      directReads,
      checker,
    });
    this.#listeners.set(clock, listeners);
    await listeners.open();
    this.#lastNodeByAddress.set(clientAddressOf(node.machineId), node);
    for (const connection of [...this.#connections])
      if (connection.node.machineId === node.machineId) connection.breakIfRestarted(node);
  }

  /** Closes the listeners of a node that is shutting down gracefully, after it has sent its last responses. */
  onNodeStopping(node: SimulatedNode): void {
    this.listenersOf(node)?.close();
  }

  /** Partitions the clients from the node until `heal` is called. */
  partition(nodeId: number, clients: readonly number[]): void {
    this.#partitions.set(nodeId, new Set(clients));
  }

  /** Ends the node's partition, and breaks the connections that lost data during it. */
  heal(nodeId: number): void {
    this.#partitions.delete(nodeId);
    for (const connection of this.#connections) if (connection.node.id === nodeId) connection.breakIfDataLost();
  }

  healAll(): void {
    for (const nodeId of [...this.#partitions.keys()]) this.heal(nodeId);
  }

  isPartitioned(client: number, nodeId: number): boolean {
    return this.#partitions.get(nodeId)?.has(client) === true;
  }

  /** Breaks all connections of a client. */
  resetClient(client: number): void {
    for (const connection of [...this.#connections])
      if (connection.client === client) connection.break('reset by peer');
  }

  unregister(connection: SimulatedConnection): void {
    this.#connections.delete(connection);
  }
}

/**
 * A simulated WebSocket connection. It is the client's socket, and it owns the server's side, a `ServerEnd`. The
 * inherited `toServer(run)` and `toClient(run)` run a callback in that side's process after a network latency.
 */
class SimulatedWebSocket extends SimulatedConnection implements MessageSocket {
  readonly #network: ClientNetwork;
  readonly #events: WebSocketEvents;
  #serverEnd: ServerEnd | null = null;

  constructor(network: ClientNetwork, options: ConnectionOptions, token: string | undefined, events: WebSocketEvents) {
    super(options);
    this.#network = network;
    this.#events = events;
    this.dial(() => this.#accept(token === undefined ? '' : `Bearer ${token}`));
  }

  #accept(authorization: string): void {
    const httpPort = this.#network.listenersOf(this.node)?.httpPort;
    if (httpPort === undefined) {
      this.closeFromServer('connection refused');
      return;
    }
    // The server may refuse the HTTP upgrade to a WebSocket.
    const header = (name: string): string => (name === 'authorization' ? authorization : '');
    const rejection = httpPort.handlers.checkUpgrade({ header });
    if (rejection !== undefined) {
      const { status, body } = rejection;
      this.toClient(() => this.break(`HTTP status ${status}`, new HandshakeRejectedError(status, body)));
      return;
    }
    this.#serverEnd = new ServerEnd(this, authorization, this.#network.options.limits, httpPort.requestMemory);
    this.#serverEnd.attach(httpPort.handlers.onOpen(this.#serverEnd));
    this.toClient(() => this.#events.onOpen());
  }

  // ---- Client side

  send(payload: Uint8Array): void {
    const message = copySlice(payload, 0, payload.length); // the client reuses its buffer while this is in flight
    const frames = splitBundle(message) ?? [message];
    for (const frame of frames) this.#observeRequest(frame);
    this.toServer(() => {
      for (const frame of frames) this.#network.options.trace.recordFrame(-this.client, this.node.id, frame);
      this.#serverEnd?.onFrame(message);
    });
  }

  #observeRequest(frame: Uint8Array): void {
    this.#network.options.checker.onRequest(this, frame);
    if (frame[0] === FRAME.write) this.#network.lastBatch = decodeBatchSummary(frameBody(frame));
  }

  /** Simulates a ping and its pong. */
  ping(): void {
    this.toServer(() => this.toClient(() => this.#events.onActivity()));
  }

  close(): void {
    this.terminate();
  }

  terminate(): void {
    if (this.closed) return;
    this.#markClosedAndNotifyServer();
  }

  /** Closes the connection and, unlike `terminate`, tells the client that it was lost. */
  break(reason: string, cause?: Error): void {
    if (this.closed) return;
    this.#markClosedAndNotifyServer();
    this.clientClock.poll(() => this.#events.onClosed(reason, cause));
  }

  #markClosedAndNotifyServer(): void {
    this.closed = true;
    this.#network.unregister(this);
    this.notifyServer(() => this.#serverEnd?.onClientClosed());
  }

  // ---- Called by ServerEnd

  sendToClient(message: Uint8Array, onDelivered: () => void): void {
    const frames = splitBundle(message) ?? [message];
    for (const frame of frames) this.#network.options.checker.onResponse(this, frame);
    this.toClient(() => {
      for (const frame of frames) this.#network.options.trace.recordFrame(this.node.id, -this.client, frame);
      onDelivered();
      this.#events.onMessage(message, /* binary */ true);
    });
  }

  closeFromServer(reason: string): void {
    this.toClient(() => this.break(reason));
  }

  /** Runs `run` in the server's process after one network latency. Unlike `toServer`, it also crosses a partition. */
  runOnServer(run: () => void): void {
    this.notifyServer(run);
  }
}

const ABNORMAL_CLOSURE = 1006; // the WebSocket close code for a lost connection

/** The server's side of a WebSocket, as the real server code (`ConnectionHub`) sees it. */
class ServerEnd implements BackendSocket {
  readonly remote: string;
  readonly authorization: string;
  /** Bytes that were sent but have not reached the client yet. */
  bufferedBytes = 0;
  readonly #connection: SimulatedWebSocket;
  /** Queues incoming frames while the server has paused the connection. */
  readonly #inbox: FrameInbox;
  readonly #bufferedBytesMax: number;
  #events: ConnectionEvents | null = null;
  #paused = false;

  constructor(
    connection: SimulatedWebSocket,
    authorization: string,
    { pausedBytesMax, bufferedBytesMax }: ServerLimits,
    requestMemory: RequestPool,
  ) {
    this.#connection = connection;
    this.authorization = authorization;
    this.#bufferedBytesMax = bufferedBytesMax;
    this.remote = `client ${connection.client}`;
    this.#inbox = new FrameInbox(pausedBytesMax, requestMemory, (bytes, binary, isTruncated) =>
      this.#events?.onFrame(bytes, binary, isTruncated),
    );
  }

  attach(events: ConnectionEvents): void {
    this.#events = events;
  }

  onFrame(frame: Uint8Array): void {
    if (!this.#inbox.receive(frame, /* isBinary */ true)) this.close(INBOX_FULL.code, INBOX_FULL.reason);
  }

  onClientClosed(code = ABNORMAL_CLOSURE): void {
    const events = this.#events;
    this.#events = null;
    this.#inbox.close();
    events?.onClose(code);
  }

  /** Returns false if the connection is closed, or was just terminated because too many bytes are buffered. */
  send(frames: readonly Uint8Array[]): boolean {
    if (this.#events === null) return false;
    for (const frame of frames) {
      const { length } = frame;
      this.bufferedBytes += length;
      // On delivery, `onDrain` tells the server that its send buffer has shrunk.
      this.#connection.sendToClient(frame, () => {
        this.bufferedBytes -= length;
        if (this.#paused || this.bufferedBytes === 0) this.#connection.runOnServer(() => this.#events?.onDrain());
      });
    }
    if (this.bufferedBytes <= this.#bufferedBytesMax) return true;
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
    this.#connection.closeFromServer(reason);
    this.#connection.runOnServer(() => this.onClientClosed(code));
  }

  terminate(): void {
    this.#connection.closeFromServer('reset by peer');
    this.#connection.runOnServer(() => this.onClientClosed());
  }
}

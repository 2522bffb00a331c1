// A fake node that serves `GroupModel`, an in-memory model of one Raft group, over a real WebSocket. Tests can make it
// misbehave. A client opens a connection with a hello frame, and the node responds with a welcome frame.
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { type WebSocket, WebSocketServer } from 'ws';
import { LIMITS } from '../../../ts/base/limits.js';
import { SOCKET_PATH } from '../../../ts/client/transport/endpoints.js';
import {
  decodeHello,
  encodeLeader,
  encodeWelcome,
  type Hello,
  type Welcome,
} from '../../../ts/proto/connection-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../../../ts/proto/frame.js';
import { GroupModel } from './model.js';

export const CLUSTER_ID = '0123456789abcdef0123456789abcdef';

/** Returns the welcome that the node with id `node` would send. */
export function welcomeFrom(node: number, cluster = CLUSTER_ID): Welcome {
  return {
    version: 2,
    features: 0n,
    cluster,
    node,
    server: 'fake',
    keyBytesMax: LIMITS.keyBytesMax,
    valueBytesMax: LIMITS.valueBytesMax,
    frameBytesMax: LIMITS.clientFrameBytesMax,
    batchCommandsMax: LIMITS.batchCommandsMax,
    inflightBatchesMax: 16,
  };
}

export class FakeNode {
  readonly model: GroupModel;
  readonly sockets = new Set<WebSocket>();
  readonly hellos: Hello[] = [];
  /** The kind (a value of `FRAME`) of each received frame, in order. */
  readonly receivedKinds: number[] = [];
  /** Builds the response to a hello, given this node's id. The default is a valid welcome. */
  helloResponse: (id: number) => Uint8Array = (id) => encodeWelcome(welcomeFrom(id));
  /** Called for each frame other than a hello. If it returns true, the frame is not passed to the model. */
  intercept: (frame: Buffer, socket: WebSocket) => boolean = () => false;
  readonly id: number;
  readonly #server: WebSocketServer;

  private constructor(id: number, model: GroupModel, server: WebSocketServer) {
    this.id = id;
    this.model = model;
    this.#server = server;
    server.on('connection', (socket) => {
      this.sockets.add(socket);
      socket.on('close', () => this.sockets.delete(socket));
      socket.on('error', () => undefined);
      socket.on('message', (data) => this.#onFrame(data as Buffer, socket));
    });
  }

  static async listen(id: number, model = new GroupModel(), port = 0): Promise<FakeNode> {
    const server = new WebSocketServer({ host: '127.0.0.1', port, path: SOCKET_PATH, perMessageDeflate: false });
    await once(server, 'listening');
    return new FakeNode(id, model, server);
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  get address(): string {
    return `127.0.0.1:${this.port}`;
  }

  #onFrame(frame: Buffer, socket: WebSocket): void {
    const { kind } = readFrameHeader(frame);
    this.receivedKinds.push(kind);
    if (kind === FRAME.hello) {
      this.hellos.push(decodeHello(frameBody(frame)));
      socket.send(this.helloResponse(this.id));
    } else if (!this.intercept(frame, socket)) {
      socket.send(this.model.handle(frame));
    }
  }

  /**
   * Tells every connected client who the leader is.
   *
   * @param leader - Id 0 announces that there is no leader.
   * @param endpoints - The addresses of all nodes, separated by commas.
   */
  announceLeader(leader: { readonly id: number; readonly address: string }, endpoints = ''): void {
    for (const socket of this.sockets)
      socket.send(encodeLeader({ target: leader.id === 0 ? undefined : leader, endpoints }, /* group */ 1));
  }

  dropConnections(): void {
    for (const socket of this.sockets) socket.terminate();
  }

  async close(): Promise<void> {
    this.dropConnections();
    await new Promise((resolve) => this.#server.close(resolve));
  }
}

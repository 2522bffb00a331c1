// The owner of a shared directory. It serves the requests of the other processes, its *IPC clients*, and sends them the
// node's status.

import type { Socket } from 'node:net';
import { isDeepStrictEqual } from 'node:util';
import { EraftError } from '../../base/errors.js';
import { MiB } from '../../base/limits.js';
import type { SendCapacity } from '../../base/send-capacity.js';
import { type Caller, OBSERVE } from '../../kv/auth/access-control.js';
import { framePermissions } from '../../kv/auth/frame-permissions.js';
import type { KvNode } from '../../kv/kv-node.js';
import type { Requester } from '../../kv/requester.js';
import { encodeError } from '../../proto/connection-frames.js';
import { LAST_POINT_MS } from '../../proto/continuous-backup.js';
import { PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, readFrameHeader } from '../../proto/frame.js';
import { reportOf } from '../node-handle.js';
import { IpcChannel, type IpcMessage, type OwnerStatus, type SerializedError } from './ipc-channel.js';
import { listenOnSocketFile } from './socket-file.js';

/**
 * Limits on the responses that a client has not read yet. Above `PAUSE_BYTES` its requests are paused, and above
 * `UNREAD_BYTES_MAX` it is disconnected.
 */
const PAUSE_BYTES = 4 * MiB;
const UNREAD_BYTES_MAX = 64 * MiB;
const CONNECTIONS_MAX = 4_096;

export class DirectoryOwner {
  readonly node: KvNode;
  readonly #onMessage: (message: IpcMessage) => void;
  readonly #connections = new Set<IpcConnection>();
  /** The latest broadcast: a status, or the node's failure. A new client receives it first. */
  #lastMessage: IpcMessage;
  /** The current Raft term of the meta group. */
  #term: number;
  #stopListening: (() => Promise<void>) | undefined;

  /**
   * @param onMessage - Receives the same messages as the IPC clients, on behalf of the embedded `Store` in this
   *   process.
   */
  constructor(node: KvNode, onMessage: (message: IpcMessage) => void) {
    this.node = node;
    this.#onMessage = onMessage;
    this.#term = node.service.status().term ?? 0;
    this.#lastMessage = this.#statusMessage();
    const broadcastStatus = (): void => this.#broadcast(this.#statusMessage());
    node.events.on('state', (_role, term) => {
      this.#term = term;
      broadcastStatus();
    });
    node.events.on('failed', (error) => {
      broadcastStatus();
      this.#broadcast({ kind: 'failed', error: serializeError(error) });
    });
    node.service.onLeaderReachability(broadcastStatus);
    node.service.whenFormed(broadcastStatus);
  }

  /** Starts accepting IPC clients. @throws EraftError ERAFT_IO */
  async listen(dir: string): Promise<void> {
    this.#stopListening = await listenOnSocketFile(dir, (socket) => this.#accept(socket));
    this.#onMessage(this.#lastMessage);
  }

  /**
   * Closes the node. Its pending requests then fail, but the IPC clients are not sent those errors. The clients are
   * disconnected once the directory is unlocked, and resend their requests to the next owner.
   */
  async close(): Promise<void> {
    await this.node.transferLeadership();
    await this.#stopListening?.();
    for (const connection of this.#connections) connection.alive = false;
    try {
      await this.node.close({ transferLeadership: false, lastPointMs: LAST_POINT_MS });
    } finally {
      for (const connection of this.#connections) connection.channel.close();
    }
  }

  #accept(socket: Socket): void {
    const connection = new IpcConnection(socket, this.node, () => this.#connections.delete(connection));
    if (this.#connections.add(connection).size > CONNECTIONS_MAX) connection.channel.close();
    else connection.sendMessage(this.#lastMessage);
  }

  #statusMessage(): IpcMessage {
    const { nodeId, clusterId, leader, role, canReachLeader } = this.node.service;
    const status: OwnerStatus = {
      nodeId,
      clusterId,
      leader,
      role,
      term: this.#term,
      isReady: canReachLeader && clusterId !== undefined,
    };
    return { kind: 'status', status, versions: [PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX] };
  }

  #broadcast(message: IpcMessage): void {
    if (this.#lastMessage.kind === 'failed' || isDeepStrictEqual(message, this.#lastMessage)) return;
    this.#lastMessage = message;
    for (const connection of this.#connections) connection.sendMessage(message);
    // `#onMessage` receives nothing until `listen` has succeeded.
    if (this.#stopListening !== undefined) this.#onMessage(message);
  }
}

/** The owner's side of the connection to one IPC client. */
class IpcConnection implements Requester {
  /** While false, requests are ignored and nothing is sent. */
  alive = true;
  readonly channel: IpcChannel;
  readonly #socket: Socket;
  readonly #node: KvNode;
  /** The client's identity and permissions. Undefined if authentication failed. */
  readonly #caller: Caller | undefined;

  constructor(socket: Socket, node: KvNode, onClosed: () => void) {
    this.#socket = socket;
    this.#node = node;
    this.channel = new IpcChannel(socket, {
      onFrame: (frame) => this.#onFrame(frame),
      onMessage: (message) => this.#onMessage(message),
      onClose: () => {
        this.alive = false;
        onClosed();
      },
    });
    socket.on('drain', () => {
      socket.resume();
      if (this.alive) node.service.resumeReads();
    });
    // IPC clients have no credentials and no remote address, hence the empty `socket`. The socket file's permissions
    // restrict who can connect.
    const caller = node.service.access.authenticate({ protocol: 'ipc', socket: {} });
    if (EraftError.is(caller)) {
      this.sendMessage({ kind: 'failed', error: serializeError(caller) });
      socket.end();
    } else this.#caller = caller;
  }

  /** Tells the node whether it may produce more responses for this client. */
  get sendCapacity(): SendCapacity {
    return this.#socket.writableLength < PAUSE_BYTES ? 'any' : 'none';
  }

  reply(frame: Uint8Array): void {
    if (this.alive) this.channel.send(frame);
    this.#applyBackpressure();
  }

  sendMessage(message: IpcMessage): void {
    if (this.alive) this.channel.sendMessage(message);
    this.#applyBackpressure();
  }

  #applyBackpressure(): void {
    if (this.#socket.writableLength > UNREAD_BYTES_MAX) this.channel.close();
    else if (this.sendCapacity === 'none') this.#socket.pause();
  }

  #onFrame(frame: Uint8Array): void {
    if (!this.alive || this.#caller === undefined) return;
    const { group, request } = readFrameHeader(frame);
    const rejection = this.#caller.authorize((bytes) => framePermissions(this.#node.service.frameRules, bytes), frame);
    if (rejection === undefined) this.#node.service.handle(frame, this);
    else this.reply(encodeError(rejection, group, request));
  }

  #onMessage(message: IpcMessage): void {
    if (message.kind !== 'getReport' || this.#caller === undefined) return;
    const rejection = this.#caller.authorize(() => [OBSERVE], message);
    const { name } = message;
    const refuse = (error: EraftError) => this.sendMessage({ kind: 'reportError', name, error: serializeError(error) });
    if (rejection !== undefined) refuse(rejection);
    else reportOf(this.#node, name).then((report) => this.sendMessage({ kind: 'report', name, report }), refuse);
  }
}

function serializeError({ code, explanation }: EraftError): SerializedError {
  return { code, explanation };
}

// Tracks all WebSocket connections of a thread: their authentication, leader broadcasts and shutdown. "The leader" is
// that of the meta group.
import { EraftError } from '../../base/errors.js';
import type { Caller } from '../../kv/auth/access-control.js';
import { Slots } from '../../kv/auth/quota.js';
import { encodeLeader, type LeaderNotice } from '../../proto/connection-frames.js';
import { META_GROUP } from '../../proto/frame.js';
import type { BackendSocket, UpgradeRequest } from '../backends/backend.js';
import type { ServerContext } from '../context.js';
import { parseCredentials } from '../credentials.js';
import type { ListenerService } from '../node-interface.js';
import { CLOSE_CODE, ClientConnection, ConnectionBatch, type ConnectionDeps, ConnectionStats } from './connection.js';

export class ConnectionHub {
  readonly stats = new ConnectionStats();
  readonly #context: ServerContext;
  readonly #connections = new Set<ClientConnection>();
  readonly #slots: Slots;
  readonly #flushes: ConnectionBatch;
  readonly #turnEnds: ConnectionBatch;
  /** Undefined until the node has recovered its data. */
  #service: ListenerService | undefined;
  /** Set together with `#service`. One object for all connections keeps V8's property accesses monomorphic. */
  #connectionDeps: ConnectionDeps | undefined;
  /** The encoded announcement of the current leader and all nodes' addresses. */
  #leaderFrame: Uint8Array = encodeLeader({ target: undefined, endpoints: '' }, META_GROUP);
  #unsubscribe: (() => void) | undefined;
  #closing = false;

  /** @param defer - Runs a callback before control returns to the event loop. */
  constructor(context: ServerContext, defer: (callback: () => void) => void) {
    this.#context = context;
    this.#slots = new Slots('webSocketCallers', context.limits.connectionsMax, context.counts);
    this.#flushes = new ConnectionBatch(defer, (connection) => connection.flush());
    this.#turnEnds = new ConnectionBatch(
      (run) => context.clock.endOfTurn(run),
      (connection) => connection.onTurnEnd(),
    );
  }

  attach(service: ListenerService): void {
    this.#service = service;
    this.#connectionDeps = {
      ...this.#context,
      service,
      stats: this.stats,
      flushes: this.#flushes,
      turnEnds: this.#turnEnds,
      authenticate: (socket, onRevoked) => this.#authenticate(socket, onRevoked),
      leaderFrame: () => this.#leaderFrame,
      onClosed: (connection, code, unanswered) => this.#onClosed(connection, code, unanswered),
    };
    this.#unsubscribe = service.onLeaderChange((notice) => this.#onLeaderChange(notice));
    this.#onLeaderChange(service.leaderNotice);
  }

  /** Returns the HTTP response that rejects a WebSocket upgrade, or undefined if the connection is accepted. */
  checkUpgrade(request: UpgradeRequest): { status: number; body: string } | undefined {
    if (this.#closing) return { status: 503, body: 'the server is shutting down\n' };
    if (this.#service === undefined) return { status: 503, body: 'this node is still recovering its data\n' };
    const { connectionsMax } = this.#context.limits;
    if (this.#context.counts.webSockets.value < connectionsMax) return this.#authenticateUpgrade(request);
    this.stats.countRejection('ERAFT_OVERLOADED');
    return { status: 503, body: `this server has reached its limit of ${connectionsMax} connections\n` };
  }

  /**
   * Rejects unauthenticated clients before the upgrade. Otherwise they could send large frames and occupy a connection
   * slot.
   */
  #authenticateUpgrade(request: UpgradeRequest): { status: number; body: string } | undefined {
    const { remote = '', certificate } = request;
    const caller = this.#authenticate(
      { remote, certificate, authorization: request.header('authorization') },
      /* onRevoked */ () => undefined,
    );
    // The credentials are valid. Close this trial login, because the connection authenticates again when it opens.
    // Returning undefined accepts the upgrade.
    if (!EraftError.is(caller)) return void caller.close();
    this.stats.countRejection(caller.code);
    return { status: caller.code === 'ERAFT_UNAUTHENTICATED' ? 401 : 503, body: `${caller.message}\n` };
  }

  /** Serves a socket whose upgrade `checkUpgrade` has accepted. */
  open(socket: BackendSocket): ClientConnection {
    if (this.#connectionDeps === undefined) throw new Error('a WebSocket was opened before the node was attached');
    const connection = new ClientConnection(socket, this.#connectionDeps);
    this.#connections.add(connection);
    this.#context.counts.webSockets.add(1);
    this.stats.opened += 1;
    this.stats.openConnections.add(1);
    return connection;
  }

  #onClosed(connection: ClientConnection, code: number, unanswered: number): void {
    this.#connections.delete(connection);
    this.#context.counts.webSockets.add(-1);
    this.stats.openConnections.add(-1);
    this.#context.logger.debug('client connection closed', { code, unanswered });
  }

  /** Resolves when the last client has disconnected, or after `timeoutMs`. */
  waitUntilEmpty(timeoutMs: number): Promise<void> {
    return this.stats.openConnections.drained(this.#context.clock, timeoutMs);
  }

  /**
   * Stops accepting frames, and closes each connection once its client has received the responses to its requests.
   * Closes all remaining ones after `drainMs`.
   */
  async close(): Promise<void> {
    this.#closing = true;
    this.#unsubscribe?.();
    for (const connection of this.#connections) connection.closeWhenIdle();
    if (this.#connections.size > 0) await this.waitUntilEmpty(this.#context.limits.drainMs);
    for (const connection of this.#connections) connection.close(CLOSE_CODE.goingAway, 'the server is shutting down');
  }

  #authenticate(
    source: Pick<BackendSocket, 'remote' | 'authorization' | 'certificate'>,
    onRevoked: () => void,
  ): Caller | EraftError {
    if (this.#service === undefined)
      return new EraftError('ERAFT_UNAVAILABLE', 'this node is still recovering its data');
    const credentials = parseCredentials(source.authorization ?? '', source.certificate);
    return this.#service.access.authenticate({
      protocol: 'websocket',
      socket: source,
      credentials,
      onRevoked,
      slots: this.#slots,
    });
  }

  #onLeaderChange(notice: LeaderNotice): void {
    this.#leaderFrame = encodeLeader(notice, META_GROUP);
    for (const connection of this.#connections) connection.push(this.#leaderFrame);
  }
}

// Tracks all WebSocket connections of a server: their authentication, leader broadcasts and shutdown.
// "The leader" is that of the meta group, the Raft group that stores the cluster's metadata.
import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import type { Logger } from '../../base/logger.js';
import { Pool } from '../../base/pool.js';
import type { AccessControl, Caller } from '../../kv/auth/access-control.js';
import { encodeLeaderHint, NO_LEADER } from '../../kv/routing/leader-hints.js';
import { META_GROUP } from '../../proto/frame.js';
import type { BackendSocket, UpgradeRequest } from '../backends/backend.js';
import { parseCredentials } from '../credentials.js';
import type { ServerPools } from '../flow-control.js';
import type { ServerLimits } from '../limits.js';
import type { LeaderInfo, NodeFrameHandler, NodeView } from '../node-interface.js';
import { CLOSE_CODE, ClientConnection, ConnectionBatch, ConnectionStats, ResponseWriter } from './connection.js';

export class ConnectionHub {
  readonly stats = new ConnectionStats();
  readonly #limits: ServerLimits;
  readonly #pools: ServerPools;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #connections = new Set<ClientConnection>();
  readonly #slots: Pool;
  readonly #flushes: ConnectionBatch;
  readonly #turnEnds: ConnectionBatch;
  /** Both are undefined until the node has recovered its data. */
  #service: NodeFrameHandler | undefined;
  #access: AccessControl | undefined;
  /** The encoded announcement of the current leader and all nodes' addresses. */
  #leaderFrame: Uint8Array = encodeLeaderHint(NO_LEADER, /* endpoints */ '', META_GROUP);
  #unsubscribe: (() => void) | undefined;
  #closing = false;

  /** @param defer - Runs a callback before control returns to the event loop. */
  constructor(
    limits: ServerLimits,
    pools: ServerPools,
    clock: Clock,
    defer: (callback: () => void) => void,
    logger: Logger,
  ) {
    this.#limits = limits;
    this.#pools = pools;
    this.#clock = clock;
    this.#logger = logger;
    this.#slots = new Pool(limits.connectionsMax);
    this.#flushes = new ConnectionBatch(defer, (connection) => connection.flush());
    this.#turnEnds = new ConnectionBatch(
      (run) => clock.endOfTurn(run),
      (connection) => connection.onTurnEnd(),
    );
  }

  attach(service: NodeFrameHandler & NodeView, access: AccessControl): void {
    this.#service = service;
    this.#access = access;
    this.#unsubscribe = service.onLeaderChange((leader, endpoints) => this.#onLeaderChange(leader, endpoints));
    this.#onLeaderChange(service.leader, service.endpoints);
  }

  /** Returns the HTTP response that rejects a WebSocket upgrade, or undefined if the connection is accepted. */
  checkUpgrade(request: UpgradeRequest): { status: number; body: string } | undefined {
    if (this.#closing) return { status: 503, body: 'the server is shutting down\n' };
    if (this.#service === undefined) return { status: 503, body: 'this node is still recovering its data\n' };
    if (this.#connections.size < this.#limits.connectionsMax) return this.#authenticateUpgrade(request);
    this.stats.countRejection('ERAFT_OVERLOADED');
    return { status: 503, body: `this server has reached its limit of ${this.#limits.connectionsMax} connections\n` };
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
    if (this.#service === undefined) throw new Error('a WebSocket was opened before the node was attached');
    const connection = new ClientConnection(socket, {
      writer: new ResponseWriter(socket, this.#limits, this.#pools.responses, this.stats, this.#clock, this.#logger),
      service: this.#service,
      limits: this.#limits,
      requestMemory: this.#pools.requests,
      stats: this.stats,
      clock: this.#clock,
      flushes: this.#flushes,
      turnEnds: this.#turnEnds,
      authenticate: (onRevoked) => this.#authenticate(socket, onRevoked),
      leaderFrame: () => this.#leaderFrame,
      onClosed: (closed, code, unanswered) => {
        this.#connections.delete(closed);
        this.stats.openConnections.add(-1);
        this.#logger.debug('client connection closed', { code, unanswered });
      },
    });
    this.#connections.add(connection);
    this.stats.opened += 1;
    this.stats.openConnections.add(1);
    return connection;
  }

  /** Resolves when the last client has disconnected, or after `timeoutMs`. */
  waitUntilEmpty(timeoutMs: number): Promise<void> {
    return this.stats.openConnections.drained(this.#clock, timeoutMs);
  }

  /**
   * Stops accepting frames, and closes each connection once its requests are answered. Closes all remaining ones after
   * `drainMs`.
   */
  async close(): Promise<void> {
    this.#closing = true;
    this.#unsubscribe?.();
    for (const connection of this.#connections) connection.closeWhenIdle();
    const { framesInFlight } = this.stats;
    if (framesInFlight.value > 0) await framesInFlight.drained(this.#clock, this.#limits.drainMs);
    for (const connection of this.#connections) connection.close(CLOSE_CODE.goingAway, 'the server is shutting down');
  }

  #authenticate(
    source: Pick<BackendSocket, 'remote' | 'authorization' | 'certificate'>,
    onRevoked: () => void,
  ): Caller | EraftError {
    if (this.#access === undefined)
      return new EraftError('ERAFT_UNAVAILABLE', 'this node is still recovering its data');
    const credentials = parseCredentials(source.authorization ?? '', source.certificate);
    return this.#access.authenticate({
      protocol: 'websocket',
      socket: source,
      credentials,
      onRevoked,
      slots: this.#slots,
    });
  }

  #onLeaderChange(leader: LeaderInfo, endpoints: string): void {
    this.#leaderFrame = encodeLeaderHint(leader, endpoints, META_GROUP);
    for (const connection of this.#connections) connection.push(this.#leaderFrame);
  }
}

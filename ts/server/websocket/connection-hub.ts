// Tracks all WebSocket connections of a thread: their authentication, leader broadcasts and shutdown. "The leader" is
// that of the meta group.
import { EraftError } from '../../base/errors.js';
import type { SharedNumber } from '../../base/shared-numbers.js';
import type { AccessControl, Caller } from '../../kv/auth/access-control.js';
import { Slots } from '../../kv/auth/quota.js';
import { encodeLeader, type LeaderNotice } from '../../proto/connection-frames.js';
import { META_GROUP } from '../../proto/frame.js';
import type { BackendSocket, UpgradeRejection, UpgradeRequest } from '../backends/backend.js';
import type { ServerContext } from '../context.js';
import { parseCredentials } from '../credentials.js';
import type { ListenerService } from '../node-interface.js';
import { CLOSE_CODE, ClientConnection, type ConnectionDeps } from './connection.js';
import { ConnectionStats } from './connection-stats.js';

type HubDeps = Pick<ServerContext, 'limits' | 'counts' | 'pools' | 'logger' | 'clock'>;

/** The parts of the hub that need a node. */
interface Attachment {
  readonly access: AccessControl;
  /** One object for all connections keeps V8's property accesses monomorphic. */
  readonly connectionDeps: ConnectionDeps;
  readonly stopFollowingLeader: () => void;
}

export class ConnectionHub {
  readonly stats = new ConnectionStats();
  readonly #deps: HubDeps;
  readonly #connections = new Set<ClientConnection>();
  /** The open connections of all threads, which `connectionsMax` limits. `stats` counts only those of this thread. */
  readonly #openOnNode: SharedNumber;
  /** Divides the same limit fairly among users. Access control takes a slot when it authenticates a connection. */
  readonly #callerSlots: Slots;
  readonly #flushes: ConnectionQueue;
  readonly #turnEnds: ConnectionQueue;
  /** Undefined until the node has recovered its data. */
  #attached: Attachment | undefined;
  /** The encoded announcement of the current leader and all nodes' addresses. */
  #leaderFrame: Uint8Array = encodeLeader({ target: undefined, endpoints: '' }, META_GROUP);
  #isClosing = false;

  /** @param defer - Runs a callback before control returns to the event loop. */
  constructor(deps: HubDeps, defer: (callback: () => void) => void) {
    const { limits, counts, clock } = deps;
    this.#deps = deps;
    this.#openOnNode = counts.webSockets;
    this.#callerSlots = new Slots('webSocketCallers', limits.connectionsMax, counts);
    this.#flushes = new ConnectionQueue(defer, (connection) => connection.flush());
    this.#turnEnds = new ConnectionQueue(
      (run) => clock.endOfTurn(run),
      (connection) => connection.onTurnEnd(),
    );
  }

  attach(service: ListenerService): void {
    const { limits, pools, logger, clock } = this.#deps;
    const { access } = service;
    const connectionDeps: ConnectionDeps = {
      limits,
      pools,
      logger,
      clock,
      service,
      stats: this.stats,
      flushes: this.#flushes,
      turnEnds: this.#turnEnds,
      authenticate: (socket, onRevoked) => this.#authenticate(access, socket, onRevoked),
      leaderFrame: () => this.#leaderFrame,
      onClosed: (connection, code, unanswered) => this.#onClosed(connection, code, unanswered),
    };
    const stopFollowingLeader = service.onLeaderChange((notice) => this.#onLeaderChange(notice));
    this.#attached = { access, connectionDeps, stopFollowingLeader };
    this.#onLeaderChange(service.leaderNotice);
  }

  /** Returns undefined if the connection is accepted. */
  checkUpgrade(request: UpgradeRequest): UpgradeRejection | undefined {
    if (this.#isClosing) return { status: 503, body: 'the server is shutting down\n' };
    if (this.#attached === undefined) return { status: 503, body: 'this node is still recovering its data\n' };
    const { connectionsMax } = this.#deps.limits;
    if (this.#openOnNode.value < connectionsMax) return this.#checkCredentials(this.#attached.access, request);
    this.stats.countRejection('ERAFT_OVERLOADED');
    return { status: 503, body: `this server has reached its limit of ${connectionsMax} connections\n` };
  }

  /**
   * Rejects unauthenticated clients before the upgrade. Otherwise they could send large frames and occupy a connection
   * slot.
   */
  #checkCredentials(access: AccessControl, request: UpgradeRequest): UpgradeRejection | undefined {
    const { remote = '', certificate } = request;
    const socket = { remote, certificate, authorization: request.header('authorization') };
    const caller = this.#authenticate(access, socket, /* onRevoked */ () => undefined);
    if (EraftError.is(caller)) {
      this.stats.countRejection(caller.code);
      return { status: caller.code === 'ERAFT_UNAUTHENTICATED' ? 401 : 503, body: `${caller.message}\n` };
    }
    // The upgrade may still fail, so the connection authenticates again when it opens.
    caller.close();
    return undefined;
  }

  /** Serves a socket whose upgrade `checkUpgrade` has accepted. */
  open(socket: BackendSocket): ClientConnection {
    if (this.#attached === undefined) throw new Error('a WebSocket was opened before the node was attached');
    const connection = new ClientConnection(socket, this.#attached.connectionDeps);
    this.#connections.add(connection);
    this.#openOnNode.add(1);
    this.stats.opened += 1;
    this.stats.openConnections.add(1);
    return connection;
  }

  #onClosed(connection: ClientConnection, code: number, unanswered: number): void {
    this.#connections.delete(connection);
    this.#openOnNode.add(-1);
    this.stats.openConnections.add(-1);
    this.#deps.logger.debug('client connection closed', { code, unanswered });
  }

  /** Resolves when the last client has disconnected, or after `timeoutMs`. */
  waitUntilEmpty(timeoutMs: number): Promise<void> {
    return this.stats.openConnections.drained(this.#deps.clock, timeoutMs);
  }

  /**
   * Stops accepting frames, and closes each connection once its client has received the responses to its requests.
   * Closes all remaining ones after `drainMs`.
   */
  async close(): Promise<void> {
    this.#isClosing = true;
    this.#attached?.stopFollowingLeader();
    for (const connection of this.#connections) connection.closeWhenIdle();
    if (this.#connections.size > 0) await this.waitUntilEmpty(this.#deps.limits.drainMs);
    for (const connection of this.#connections) connection.close(CLOSE_CODE.goingAway, 'the server is shutting down');
  }

  #authenticate(
    access: AccessControl,
    socket: Pick<BackendSocket, 'remote' | 'authorization' | 'certificate'>,
    onRevoked: () => void,
  ): Caller | EraftError {
    const credentials = parseCredentials(socket.authorization ?? '', socket.certificate);
    return access.authenticate({ protocol: 'websocket', socket, credentials, onRevoked, slots: this.#callerSlots });
  }

  #onLeaderChange(notice: LeaderNotice): void {
    this.#leaderFrame = encodeLeader(notice, META_GROUP);
    for (const connection of this.#connections) connection.push(this.#leaderFrame);
  }
}

/** Collects connections, and visits all of them in one scheduled callback. */
class ConnectionQueue {
  #connections: ClientConnection[] = [];
  readonly #schedule: () => void;

  constructor(schedule: (run: () => void) => void, visit: (connection: ClientConnection) => void) {
    const run = (): void => {
      const connections = this.#connections;
      this.#connections = [];
      for (const connection of connections) visit(connection);
    };
    this.#schedule = () => schedule(run);
  }

  add(connection: ClientConnection): void {
    if (this.#connections.push(connection) === 1) this.#schedule();
  }
}

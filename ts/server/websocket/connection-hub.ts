// Tracks all WebSocket connections of a server: their shared memory limits, statistics, leader broadcasts and shutdown.
// "The leader" is that of the meta group, the Raft group that stores the cluster's metadata. A "turn" is one iteration
// of the event loop.
import type { Clock } from '../../base/clock.js';
import { EraftError, type ErrorCode } from '../../base/errors.js';
import type { Logger } from '../../base/logger.js';
import type { Caller, ConnectionSlots } from '../../kv/auth/access-control.js';
import type { Requester } from '../../kv/requester.js';
import { encodeError, encodeLeader } from '../../proto/connection-frames.js';
import { META_GROUP, readFrameHeader } from '../../proto/frame.js';
import type { BackendSocket, UpgradeRequest } from '../backends/backend.js';
import { parseCredentials } from '../credentials.js';
import { type ServerEnvironment, SYSTEM_ENVIRONMENT } from '../environment.js';
import type { ServerLimits } from '../limits.js';
import type { LeaderInfo, ServedService } from '../node-interface.js';
import { ITEM_OVERHEAD_BYTES, RequestMemory } from '../request-memory.js';
import { ResponseMemory } from '../response-memory.js';
import { CLOSE_CODE, ClientConnection, type ConnectionDeps } from './connection.js';

/** The first three fields are gauges. The others are cumulative counters. */
export interface ConnectionStats {
  openConnections: number;
  framesInFlight: number;
  bytesInFlight: number;
  opened: number;
  /** The number of request frames received. */
  frames: number;
  /** The number of times that the server paused a client's requests because it read responses too slowly. */
  paused: number;
  /** Connections that were closed because the client did not read its responses. */
  closedSlow: number;
  readonly rejected: Map<ErrorCode, number>;
}

export class ConnectionHub implements ConnectionDeps {
  readonly limits: ServerLimits;
  readonly clock: Clock;
  readonly stats: ConnectionStats = {
    openConnections: 0,
    framesInFlight: 0,
    bytesInFlight: 0,
    opened: 0,
    frames: 0,
    paused: 0,
    closedSlow: 0,
    rejected: new Map(),
  };
  /**
   * Limits the memory of responses that clients have not read yet. The HTTP API shares this limit and `requestMemory`.
   */
  readonly responseMemory: ResponseMemory;
  readonly requestMemory: RequestMemory;
  readonly #logger: Logger;
  readonly #defer: ServerEnvironment['defer'];
  readonly #connections = new Set<ClientConnection>();
  readonly #slots: ConnectionSlots;
  #awaitingFlush: ClientConnection[] = [];
  #awaitingTurnEnd: ClientConnection[] = [];
  /** The node's key-value service, which handles the requests. Undefined until the node has recovered its data. */
  #service: ServedService | undefined;
  /** The encoded announcement of the current leader and all nodes' addresses. Id 0 means that no leader is known. */
  #leaderFrame: Uint8Array = encodeLeader({ id: 0, address: '' }, /* endpoints */ '', META_GROUP);
  #unsubscribe: (() => void) | undefined;
  #closing = false;
  #onNoFramesInFlight: (() => void) | undefined;
  #onAllClosed: (() => void) | undefined;

  constructor(
    limits: ServerLimits,
    logger: Logger,
    { clock, defer }: Pick<ServerEnvironment, 'clock' | 'defer'> = SYSTEM_ENVIRONMENT,
  ) {
    this.limits = limits;
    this.#slots = { max: limits.connectionsMax, open: this.#connections };
    this.clock = clock;
    this.responseMemory = new ResponseMemory(limits.unreadBytesTotalMax, clock);
    this.requestMemory = new RequestMemory(limits.bytesInFlightTotalMax);
    this.#logger = logger;
    this.#defer = defer;
  }

  attach(service: ServedService): void {
    this.#service = service;
    this.#unsubscribe = service.onLeaderChange((leader, endpoints) => this.#onLeaderChange(leader, endpoints));
    this.#onLeaderChange(service.leader, service.endpoints);
  }

  /**
   * Returns the HTTP response that rejects a WebSocket upgrade, or undefined if the connection is accepted. Without
   * `request`, credentials are not checked here.
   */
  checkUpgrade(request?: UpgradeRequest): { status: number; body: string } | undefined {
    if (this.#closing) return { status: 503, body: 'the server is shutting down\n' };
    if (this.#service === undefined) return { status: 503, body: 'this node is still recovering its data\n' };
    if (this.#connections.size < this.limits.connectionsMax) return request && this.#authenticateUpgrade(request);
    this.countRejection('ERAFT_OVERLOADED');
    return { status: 503, body: `this server has reached its limit of ${this.limits.connectionsMax} connections\n` };
  }

  /**
   * Rejects unauthenticated clients before the upgrade. Otherwise they could send large frames and occupy a connection
   * slot.
   */
  #authenticateUpgrade(request: UpgradeRequest): { status: number; body: string } | undefined {
    const { remote = '', certificate } = request;
    const caller = this.authenticate(
      { remote, certificate, authorization: request.header('authorization') },
      /* onRevoked */ () => undefined,
    );
    // The credentials are valid. Close this trial login, because the connection authenticates again when it opens.
    // Returning undefined accepts the upgrade.
    if (!EraftError.is(caller)) return void caller.close();
    this.countRejection(caller.code);
    return { status: caller.code === 'ERAFT_UNAUTHENTICATED' ? 401 : 503, body: `${caller.message}\n` };
  }

  open(socket: BackendSocket): ClientConnection {
    const connection = new ClientConnection(this, socket);
    this.#connections.add(connection);
    this.stats.opened += 1;
    this.stats.openConnections += 1;
    return connection;
  }

  /** Resolves when the last client has disconnected, or after `timeoutMs`. */
  waitUntilEmpty(timeoutMs: number): Promise<void> {
    if (this.#connections.size === 0) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = this.clock.after(timeoutMs, resolve);
      this.#onAllClosed = () => {
        timer.cancel();
        resolve();
      };
    });
  }

  /**
   * Stops accepting frames, and closes each connection once its requests are answered. Closes all remaining ones after
   * `drainMs`.
   */
  async close(): Promise<void> {
    this.#closing = true;
    this.#unsubscribe?.();
    for (const connection of this.#connections) connection.closeWhenIdle();
    if (this.stats.framesInFlight > 0) await this.#waitForDrain();
    for (const connection of this.#connections) connection.close(CLOSE_CODE.goingAway, 'the server is shutting down');
  }

  // ---- ConnectionDeps: called by each connection

  authenticate(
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

  handle(frame: Uint8Array, requester: Requester): void {
    this.stats.frames += 1;
    if (this.#service === undefined || this.#closing) {
      const { group, request } = readFrameHeader(frame);
      const error = new EraftError('ERAFT_UNAVAILABLE', 'the server is shutting down; retry on another node');
      requester.reply(encodeError(error, group, request));
    } else {
      this.#service.handle(frame, requester);
    }
  }

  /** Passes on a `cancelWatch` frame, which must never get a response of its own. */
  cancelWatch(frame: Uint8Array, requester: Requester): void {
    this.#service?.handle(frame, requester);
  }

  leaderFrame(): Uint8Array {
    return this.#leaderFrame;
  }

  /**
   * Reserves memory for a request frame of `bytes`. Returns an error instead if less than `requiredFreeBytes` would
   * remain for other clients.
   */
  admit(bytes: number, requiredFreeBytes: number): EraftError | undefined {
    if (!this.requestMemory.tryReserve(bytes + ITEM_OVERHEAD_BYTES, requiredFreeBytes)) {
      const { usedBytes, bytesMax } = this.requestMemory;
      return new EraftError(
        'ERAFT_OVERLOADED',
        `requests in flight from all clients use ${usedBytes} bytes of a limit of ${bytesMax}; retry later`,
      );
    }
    this.stats.bytesInFlight += bytes;
    this.stats.framesInFlight += 1;
    return undefined;
  }

  onResponded(bytes: number): void {
    this.requestMemory.release(bytes + ITEM_OVERHEAD_BYTES);
    this.stats.bytesInFlight -= bytes;
    this.stats.framesInFlight -= 1;
    if (this.stats.framesInFlight === 0) this.#onNoFramesInFlight?.();
  }

  /** `frames` and `bytes` count the requests that were still in flight. `code` is the WebSocket close code. */
  onConnectionClosed(connection: ClientConnection, frames: number, bytes: number, code: number): void {
    if (!this.#connections.delete(connection)) return;
    this.stats.openConnections -= 1;
    this.stats.bytesInFlight -= bytes;
    this.stats.framesInFlight -= frames;
    this.requestMemory.release(bytes + frames * ITEM_OVERHEAD_BYTES);
    if (this.stats.framesInFlight === 0) this.#onNoFramesInFlight?.();
    if (this.#connections.size === 0) this.#onAllClosed?.();
    this.#logger.debug('client connection closed', { code, unanswered: frames });
  }

  scheduleFlush(connection: ClientConnection): void {
    // Only the first connection in the list schedules the callback, which serves all of them.
    if (this.#awaitingFlush.push(connection) > 1) return;
    this.#defer(() => {
      const connections = this.#awaitingFlush;
      this.#awaitingFlush = [];
      for (const connection of connections) connection.flush();
    });
  }

  /** Calls the connection's `onTurnEnd` at the end of this turn, after the other connections were served. */
  scheduleTurnEnd(connection: ClientConnection): void {
    if (this.#awaitingTurnEnd.push(connection) > 1) return;
    this.clock.endOfTurn(() => {
      const connections = this.#awaitingTurnEnd;
      this.#awaitingTurnEnd = [];
      for (const connection of connections) connection.onTurnEnd();
    });
  }

  countRejection(code: ErrorCode): void {
    this.stats.rejected.set(code, (this.stats.rejected.get(code) ?? 0) + 1);
  }

  onClientPaused(remote: string, bufferedBytes: number): void {
    this.stats.paused += 1;
    this.#logger.info('client is not reading its responses; pausing its requests', { remote, bufferedBytes });
  }

  onClientTooSlow(remote: string): void {
    this.stats.closedSlow += 1;
    this.#logger.warn('closed the connection of a client that did not read its responses', { remote });
  }

  #onLeaderChange(leader: LeaderInfo, endpoints: string): void {
    this.#leaderFrame = encodeLeader(leader, endpoints, META_GROUP);
    for (const connection of this.#connections) connection.push(this.#leaderFrame);
  }

  #waitForDrain(): Promise<void> {
    return new Promise((resolve) => {
      const timer = this.clock.after(this.limits.drainMs, resolve);
      this.#onNoFramesInFlight = () => {
        timer.cancel();
        resolve();
      };
    });
  }
}

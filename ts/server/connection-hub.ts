// Tracks all WebSocket connections of a server: their shared memory limits, statistics, leader broadcasts and shutdown.
import { type Clock, systemClock } from '../base/clock.js';
import { EraftError, type ErrorCode } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import type { Caller } from '../kv/access/access.js';
import type { Requester } from '../kv/requester.js';
import { encodeError, encodeLeader } from '../proto/control-frames.js';
import { META_GROUP, readFrameHeader } from '../proto/frame.js';
import { CLOSE, ClientConnection, type ConnectionShared } from './connection.js';
import { credentialsOf } from './credentials.js';
import type { FrontConnection, FrontHead } from './fronts/front.js';
import { Held, ITEM_BYTES } from './held.js';
import type { ServerLimits } from './limits.js';
import type { ServedLeader, ServedService } from './served.js';
import { Unread } from './unread.js';

/** The first three fields are gauges. The others are cumulative counters. */
export interface ConnectionCounts {
  connectionsNow: number;
  framesInFlightNow: number;
  bytesInFlightNow: number;
  opened: number;
  frames: number;
  paused: number;
  closedSlow: number;
  readonly rejected: Map<ErrorCode, number>;
}

/** The clock and the microtask queue. Tests replace them to run in virtual time. */
export interface HubTime {
  /** Timers of this clock must not keep the process alive. */
  readonly clock: Clock;
  /** Runs `callback` before control returns to the event loop. */
  readonly soon: (run: () => void) => void;
}

const REAL_TIME: HubTime = { clock: systemClock({ keepAlive: false }), soon: queueMicrotask };

export class ConnectionHub implements ConnectionShared {
  readonly limits: ServerLimits;
  readonly clock: Clock;
  readonly counts: ConnectionCounts = {
    connectionsNow: 0,
    framesInFlightNow: 0,
    bytesInFlightNow: 0,
    opened: 0,
    frames: 0,
    paused: 0,
    closedSlow: 0,
    rejected: new Map(),
  };
  /** Account for unread responses and for unanswered requests. Both limits are shared with the HTTP API. */
  readonly unread: Unread;
  readonly held: Held;
  readonly #logger: Logger;
  readonly #soon: HubTime['soon'];
  readonly #connections = new Set<ClientConnection>();
  #toFlush: ClientConnection[] = [];
  #toTurn: ClientConnection[] = [];
  #service: ServedService | undefined;
  #leaderFrame: Uint8Array = encodeLeader({ id: 0, address: '' }, '', META_GROUP);
  #unsubscribe: (() => void) | undefined;
  #closing = false;
  #idle: (() => void) | undefined;
  #deserted: (() => void) | undefined;

  constructor(limits: ServerLimits, logger: Logger, { clock, soon }: HubTime = REAL_TIME) {
    this.limits = limits;
    this.clock = clock;
    this.unread = new Unread(limits.unreadBytesTotalMax, clock);
    this.held = new Held(limits.bytesInFlightTotalMax);
    this.#logger = logger;
    this.#soon = soon;
  }

  serve(service: ServedService): void {
    this.#service = service;
    this.#unsubscribe = service.onLeaderChange((leader, endpoints) => this.#leaderChanged(leader, endpoints));
    this.#leaderChanged(service.leader, service.endpoints);
  }

  /** Returns the HTTP response that rejects a WebSocket upgrade, or undefined if the connection is accepted. */
  refusal(request?: FrontHead): { status: number; body: string } | undefined {
    if (this.#closing) return { status: 503, body: 'the server is shutting down\n' };
    if (this.#service === undefined) return { status: 503, body: 'this node is still recovering its data\n' };
    if (this.#connections.size < this.limits.connectionsMax) return request && this.#refusalOfCaller(request);
    this.refused('ERAFT_OVERLOADED');
    return { status: 503, body: `this server has reached its limit of ${this.limits.connectionsMax} connections\n` };
  }

  /**
   * Rejects unauthenticated clients before the upgrade. Otherwise they could send large frames and occupy a connection
   * slot.
   */
  #refusalOfCaller(request: FrontHead): { status: number; body: string } | undefined {
    const { remote = '', certificate } = request;
    const caller = this.identify(
      { remote, certificate, authorization: request.header('authorization') },
      () => undefined,
    );
    if (!EraftError.is(caller)) return void caller.close();
    this.refused(caller.code);
    return { status: caller.code === 'ERAFT_UNAUTHENTICATED' ? 401 : 503, body: `${caller.message}\n` };
  }

  open(front: FrontConnection): ClientConnection {
    const connection = new ClientConnection(this, front);
    this.#connections.add(connection);
    this.counts.opened += 1;
    this.counts.connectionsNow += 1;
    return connection;
  }

  /** Resolves when the last client has disconnected, or after `timeoutMs`. */
  deserted(ms: number): Promise<void> {
    if (this.#connections.size === 0) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = this.clock.after(ms, resolve);
      this.#deserted = () => {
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
    for (const connection of this.#connections) connection.leave();
    if (this.counts.framesInFlightNow > 0) await this.#drained();
    for (const connection of this.#connections) connection.close(CLOSE.goingAway, 'the server is shutting down');
  }

  // ---- ConnectionDeps

  identify(
    from: Pick<FrontConnection, 'remote' | 'authorization' | 'certificate'>,
    dismiss: () => void,
  ): Caller | EraftError {
    if (this.#service === undefined)
      return new EraftError('ERAFT_UNAVAILABLE', 'this node is still recovering its data');
    const credentials = credentialsOf(from.authorization ?? '', from.certificate);
    return this.#service.access.authenticate({ protocol: 'websocket', socket: from, credentials, onRevoked: dismiss });
  }

  handle(frame: Uint8Array, from: Requester): void {
    this.counts.frames += 1;
    if (this.#service === undefined || this.#closing) {
      const { group, request } = readFrameHeader(frame);
      const error = new EraftError('ERAFT_UNAVAILABLE', 'the server is shutting down; retry on another node');
      from.reply(encodeError(error, group, request));
    } else {
      this.#service.handle(frame, from);
    }
  }

  leaderFrame(): Uint8Array {
    return this.#leaderFrame;
  }

  admit(bytes: number, before: number): EraftError | undefined {
    if (!this.held.take(bytes + ITEM_BYTES, before)) {
      const { bytes: held, bytesMax } = this.held;
      return new EraftError(
        'ERAFT_OVERLOADED',
        `requests in flight from all clients use ${held} bytes of a limit of ${bytesMax}; retry later`,
      );
    }
    this.counts.bytesInFlightNow += bytes;
    this.counts.framesInFlightNow += 1;
    return undefined;
  }

  answered(bytes: number): void {
    this.held.give(bytes + ITEM_BYTES);
    this.counts.bytesInFlightNow -= bytes;
    this.counts.framesInFlightNow -= 1;
    if (this.counts.framesInFlightNow === 0) this.#idle?.();
  }

  ended(connection: ClientConnection, frames: number, bytes: number, code: number): void {
    if (!this.#connections.delete(connection)) return;
    this.counts.connectionsNow -= 1;
    this.counts.bytesInFlightNow -= bytes;
    this.counts.framesInFlightNow -= frames;
    this.held.give(bytes + frames * ITEM_BYTES);
    if (this.counts.framesInFlightNow === 0) this.#idle?.();
    if (this.#connections.size === 0) this.#deserted?.();
    this.#logger.debug('client connection closed', { code, unanswered: frames });
  }

  flushLater(connection: ClientConnection): void {
    if (this.#toFlush.push(connection) > 1) return;
    this.#soon(() => {
      const connections = this.#toFlush;
      this.#toFlush = [];
      for (const one of connections) one.flush();
    });
  }

  turnLater(connection: ClientConnection): void {
    if (this.#toTurn.push(connection) > 1) return;
    this.clock.endOfTurn(() => {
      const connections = this.#toTurn;
      this.#toTurn = [];
      for (const one of connections) one.turned();
    });
  }

  refused(code: ErrorCode): void {
    this.counts.rejected.set(code, (this.counts.rejected.get(code) ?? 0) + 1);
  }

  paused(remote: string, bufferedBytes: number): void {
    this.counts.paused += 1;
    this.#logger.info('client is not reading its responses; pausing its requests', { remote, bufferedBytes });
  }

  tooSlow(remote: string): void {
    this.counts.closedSlow += 1;
    this.#logger.warn('closed the connection of a client that did not read its responses', { remote });
  }

  #leaderChanged(leader: ServedLeader, endpoints: string): void {
    this.#leaderFrame = encodeLeader(leader, endpoints, META_GROUP);
    for (const connection of this.#connections) connection.push(this.#leaderFrame);
  }

  #drained(): Promise<void> {
    return new Promise((resolve) => {
      const timer = this.clock.after(this.limits.drainMs, resolve);
      this.#idle = () => {
        timer.cancel();
        resolve();
      };
    });
  }
}

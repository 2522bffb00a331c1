// One client's WebSocket connection: the handshake, and the limits and permissions that each request must pass.
// response-writer.ts writes the responses. A "turn" is one iteration of the event loop.
//
// States: `new` until the hello frame arrives, `handshaking` until the service has responded to it, then `open`,
// `closing` once the close frame is sent, and `closed`.
//
// Every accepted frame gets exactly one response unless the connection closes. No frame is dropped silently.

import type { Timer } from '../../base/clock.js';
import { EraftError, type ErrorCode } from '../../base/errors.js';
import { NumberMap } from '../../base/number-map.js';
import type { SendCapacity } from '../../base/send-capacity.js';
import type { Caller } from '../../kv/auth/access-control.js';
import { FrameAuditor } from '../../kv/auth/frame-auditor.js';
import { framePermissions } from '../../kv/auth/frame-permissions.js';
import { WorkMeter } from '../../kv/auth/work-meter.js';
import type { Requester } from '../../kv/requester.js';
import { encodeError } from '../../proto/connection-frames.js';
import { FRAME, type FrameHeader, META_GROUP, readFrameHeader, readRequestId } from '../../proto/frame.js';
import type { BackendSocket, ConnectionEvents } from '../backends/backend.js';
import { ResponseWriter, type ResponseWriterDeps } from './response-writer.js';

/** WebSocket close codes (RFC 6455, section 7.4.1). */
export const CLOSE_CODE = { goingAway: 1001, protocol: 1002, unsupported: 1003, policy: 1008, tryLater: 1013 } as const;

/** Responses of this size are flushed at once, because copying them costs more than a separate socket write. */
const LARGE_FRAME_BYTES = 64 * 1024;

/** The services that ConnectionHub, which owns all WebSocket connections of the node, provides to each of them. */
export interface ConnectionDeps extends ResponseWriterDeps {
  /** Authenticates the client. `onRevoked` is called if its token or rights change later. */
  authenticate(socket: BackendSocket, onRevoked: () => void): Caller | EraftError;
  /** Passes a request frame to the key-value service. */
  handle(frame: Uint8Array, requester: Requester): void;
  cancelWatch(frame: Uint8Array, requester: Requester): void;
  /** Returns the encoded frame that tells the client which node is the current leader. */
  leaderFrame(): Uint8Array;
  /**
   * Reserves memory for a request frame. `onResponded` releases it.
   *
   * @param requiredFreeBytes - The memory that must remain free afterwards, for other connections and users.
   * @returns The error to respond with, or undefined if the frame is admitted.
   */
  admit(bytes: number, requiredFreeBytes: number): EraftError | undefined;
  onResponded(bytes: number): void;
  /** Calls the connection's `flush` before control returns to the event loop. */
  scheduleFlush(connection: ClientConnection): void;
  /** Calls the connection's `onTurnEnd` at the end of this event-loop turn, after other connections were served. */
  scheduleTurnEnd(connection: ClientConnection): void;
  countRejection(code: ErrorCode): void;
  /** Called once, when the connection has closed. `frames` and `bytes` count the requests that were still in flight. */
  onConnectionClosed(connection: ClientConnection, frames: number, bytes: number, code: number): void;
}

export class ClientConnection implements ConnectionEvents, Requester {
  readonly #hub: ConnectionDeps;
  readonly #socket: BackendSocket;
  readonly #writer: ResponseWriter;
  #state: 'new' | 'handshaking' | 'open' | 'closing' | 'closed' = 'new';
  /**
   * The authenticated client. It counts against its user's connection limit even before the handshake.
   * `caller.isClosed` becomes true when its credentials are revoked, while the connection may still be open. If
   * authentication failed, `caller` is undefined and `#authError` is the response to the hello frame.
   */
  readonly caller: Caller | undefined;
  readonly #authError: EraftError | undefined;
  /** Tracks the administrative requests in flight, and writes their outcomes to the audit log. */
  readonly #adminRequests = new FrameAuditor();
  /** Undefined if the caller has no quota. */
  readonly #workMeter: WorkMeter | undefined;
  /** Maps the id of each request in flight to the size of its frame. */
  readonly #inFlight = new NumberMap<number>();
  #inFlightBytes = 0;
  /** The requests in flight that are watches: long-lived requests that wait for changes to keys. */
  readonly #watches = new NumberMap<true>();
  #framesThisTurn = 0;
  #shouldCloseWhenIdle = false;
  #leaderSent = false;
  #handshakeTimer: Timer | undefined;

  constructor(hub: ConnectionDeps, socket: BackendSocket) {
    this.#hub = hub;
    this.#socket = socket;
    this.#writer = new ResponseWriter(hub, socket);
    const caller = hub.authenticate(socket, () => this.#closeAfterRevocation());
    if (EraftError.is(caller)) this.#authError = caller;
    else this.caller = caller;
    if (this.caller?.hasQuota) this.#workMeter = new WorkMeter(this.caller);
    this.#handshakeTimer = hub.clock.after(hub.limits.handshakeMs, () => this.#onHandshakeTimeout());
  }

  // ---- ConnectionEvents: called by the HTTP backend

  onFrame(bytes: Uint8Array, isBinary: boolean): void {
    if (!this.alive || this.caller?.isClosed) return;
    if (!isBinary) {
      this.close(CLOSE_CODE.unsupported, 'text messages are not supported: send binary frames (see docs/protocol.md)');
      return;
    }
    let header: FrameHeader;
    try {
      header = readFrameHeader(bytes);
    } catch (error) {
      this.#closeWithError(error as EraftError, CLOSE_CODE.protocol);
      return;
    }
    this.#countFrame();
    if (this.#state === 'open' && this.caller !== undefined) this.#handleRequest(this.caller, header, bytes);
    else this.#handleHello(header, bytes);
  }

  /**
   * Pauses the socket until the next turn once the client has sent `framesInFlightMax` frames in this one. One socket
   * read can deliver tens of thousands of small frames, and even rejecting them would starve other connections.
   */
  #countFrame(): void {
    this.#framesThisTurn += 1;
    if (this.#framesThisTurn === 1) this.#hub.scheduleTurnEnd(this);
    if (this.#hasReachedTurnLimit()) this.#socket.pause();
  }

  #hasReachedTurnLimit(): boolean {
    return this.#framesThisTurn >= this.#hub.limits.framesInFlightMax;
  }

  /** Resets the per-turn frame count, and resumes the socket if that count had paused it. */
  onTurnEnd(): void {
    const wasThrottled = this.#hasReachedTurnLimit();
    this.#framesThisTurn = 0;
    if (wasThrottled && !this.#writer.isPaused) this.#socket.resume();
  }

  onDrain(): void {
    // The socket may be paused for two reasons: the client is not reading its responses, or it sent too many frames in
    // this turn. `tryUnpause` returns true if the first reason has just ended.
    if (this.#writer.tryUnpause() && !this.#hasReachedTurnLimit()) this.#socket.resume();
  }

  onClose(code: number): void {
    if (this.#state === 'closed') return;
    this.#state = 'closed';
    // Writes the pending administrative requests to the audit log, with the outcome `unknown`.
    this.#adminRequests.abandon();
    // `fairShare` tracks the user's use of shared memory pools. The hub identifies the pool for request frames.
    this.caller?.fairShare?.adjustUsage(this.#hub, -this.#inFlightBytes);
    this.caller?.close();
    this.#stopHandshakeTimer();
    this.#hub.onConnectionClosed(this, this.#inFlight.size, this.#inFlightBytes, code);
    this.#writer.dispose();
    this.#inFlight.clear();
  }

  // ---- Requester: called by the key-value service

  get alive(): boolean {
    return this.#state !== 'closing' && this.#state !== 'closed';
  }

  /** How many response bytes the connection can accept now. */
  get sendCapacity(): SendCapacity {
    return this.#writer.sendCapacity;
  }

  reply(frame: Uint8Array): void {
    if (!this.alive) return;
    const kind = frame[0];
    if (this.#state === 'handshaking') {
      this.#handleHelloResponse(frame, kind === FRAME.welcome);
      return;
    }
    // Writes the outcome to the audit log if this frame answers an administrative request.
    const completesAdminRequest = this.#adminRequests.onResponse(frame);
    // After the credentials were revoked, only responses to administrative requests are still sent.
    if (!completesAdminRequest && this.caller?.isClosed) return;
    this.caller?.recordBytesSent(frame.length);
    this.#workMeter?.onResponse(frame);
    // A leader announcement is unsolicited, so it completes no request.
    if (kind === FRAME.leader) this.#leaderSent = true;
    else this.#release(readRequestId(frame));
    // Copy the frame and send it later, unless it is large and the socket makes its own copy.
    if (frame.length < LARGE_FRAME_BYTES || this.#socket.copiesOnSend !== true) this.#enqueue(Buffer.from(frame));
    else {
      this.#enqueue(frame);
      this.flush(); // `frame` is valid only during this call
    }
    if (this.#shouldCloseWhenIdle) this.closeWhenIdle();
    if (this.caller?.isClosed) this.#closeAfterRevocation();
  }

  /**
   * Closes the connection after its credentials were revoked. Responses to pending administrative requests are sent
   * first, because one of those requests may have caused the revocation.
   */
  #closeAfterRevocation(): void {
    if (this.#adminRequests.isEmpty) this.close(CLOSE_CODE.policy, 'the token or the rights of this user have changed');
  }

  // ---- Called by ConnectionHub

  /**
   * Sends an unsolicited frame. The frame is not copied and may be shared between connections, so it must not be
   * modified.
   */
  push(frame: Uint8Array): void {
    if (this.#state === 'open') this.#enqueue(frame);
  }

  /** Sends the queued responses. */
  flush(): void {
    if (this.#state !== 'closed') this.#writer.flush();
  }

  /**
   * Closes the connection as soon as only watches are in flight, so that the client can move to another node without
   * waiting for other connections to drain.
   */
  closeWhenIdle(): void {
    this.#shouldCloseWhenIdle = true;
    if (this.#inFlight.size === this.#watches.size) this.close(CLOSE_CODE.goingAway, 'the server is shutting down');
  }

  close(code: number, reason: string): void {
    if (!this.alive) return;
    this.flush();
    this.#stopHandshakeTimer();
    this.#writer.stopSlowReaderTimer();
    if (this.#state !== 'closed') this.#state = 'closing';
    this.#socket.close(code, reason);
  }

  terminate(): void {
    this.#socket.terminate();
  }

  // ---- Handshake

  #handleHello(header: FrameHeader, bytes: Uint8Array): void {
    if (this.#state !== 'new' || header.kind !== FRAME.hello) {
      const error = new EraftError(
        'ERAFT_BAD_REQUEST',
        'the first frame must be hello, and no other frame may be sent before the welcome',
      );
      this.#closeWithError(error, CLOSE_CODE.protocol);
      return;
    }
    if (this.#authError !== undefined) {
      this.#closeWithError(this.#authError, CLOSE_CODE.policy);
      return;
    }
    this.#state = 'handshaking';
    this.#hub.handle(bytes, this);
    this.#sendLeader();
  }

  #handleHelloResponse(response: Uint8Array, isWelcome: boolean): void {
    if (!isWelcome) {
      this.#enqueue(Buffer.from(response));
      this.close(CLOSE_CODE.policy, 'hello rejected; see the error frame');
      return;
    }
    this.#stopHandshakeTimer();
    this.#state = 'open';
    this.#enqueue(Buffer.from(response));
  }

  /** Announces the leader after the welcome frame, unless the service has already done so. */
  #sendLeader(): void {
    if (this.#state === 'open' && !this.#leaderSent) this.#enqueue(this.#hub.leaderFrame());
  }

  #onHandshakeTimeout(): void {
    const message = `no hello frame received within ${this.#hub.limits.handshakeMs} ms`;
    this.#closeWithError(new EraftError('ERAFT_BAD_REQUEST', message), CLOSE_CODE.policy);
  }

  // ---- Requests

  #handleRequest(caller: Caller, header: FrameHeader, bytes: Uint8Array): void {
    const { limits } = this.#hub;
    if (header.kind === FRAME.cancelWatch) {
      // The watch may have been answered in the meantime.
      if (this.#watches.has(header.request)) this.#hub.cancelWatch(bytes, this);
      return;
    }
    if (header.kind === FRAME.hello || header.request === 0 || this.#inFlight.has(header.request)) {
      const reason =
        header.kind === FRAME.hello
          ? 'duplicate hello frame'
          : `request number ${header.request} is 0 or already in use`;
      this.#closeWithError(new EraftError('ERAFT_BAD_REQUEST', reason), CLOSE_CODE.protocol);
      return;
    }
    const isWatch = header.kind === FRAME.watch;
    if (isWatch && this.#watches.size >= limits.watchesMax) {
      this.#rejectOverloaded(header, `this connection has reached its limit of ${limits.watchesMax} watches`);
      return;
    }
    if (!isWatch && this.#inFlight.size - this.#watches.size >= limits.framesInFlightMax) {
      this.#rejectOverloaded(
        header,
        `this connection has reached its limit of ${limits.framesInFlightMax} frames in flight`,
      );
      return;
    }
    if (this.#inFlightBytes + bytes.length > limits.bytesInFlightMax) {
      this.#rejectOverloaded(
        header,
        `this connection would exceed its limit of ${limits.bytesInFlightMax} bytes in flight`,
      );
      return;
    }
    // The more request memory this connection or its user already holds, the more must remain free for others.
    const rejection =
      caller.authorize(framePermissions, bytes, bytes.length) ??
      (isWatch ? caller.checkWatchLimit(/* additional */ 1) : undefined) ??
      this.#hub.admit(bytes.length, Math.max(this.#inFlightBytes, caller.fairShare?.requiredReserve(this.#hub) ?? 0));
    if (rejection !== undefined) {
      this.#rejectRequest(header, rejection);
      return;
    }
    this.#adminRequests.onRequest(caller, bytes);
    this.#workMeter?.onRequest(bytes);
    if (isWatch) {
      this.#watches.add(header.request, true);
      caller.setWatchCount(this.#watches.size);
    }
    this.#inFlight.add(header.request, bytes.length);
    this.#inFlightBytes += bytes.length;
    caller.fairShare?.adjustUsage(this.#hub, bytes.length);
    this.#hub.handle(bytes, this);
  }

  #rejectOverloaded(header: FrameHeader, reason: string): void {
    this.#rejectRequest(
      header,
      new EraftError('ERAFT_OVERLOADED', `${reason}; wait for responses before sending more`),
    );
  }

  #rejectRequest(header: FrameHeader, error: EraftError): void {
    this.#hub.countRejection(error.code);
    this.#enqueue(encodeError(error, header.group, header.request));
  }

  #release(requestId: number): void {
    const bytes = this.#inFlight.remove(requestId);
    if (bytes === undefined) return;
    if (this.#watches.remove(requestId)) this.caller?.setWatchCount(this.#watches.size);
    this.#inFlightBytes -= bytes;
    this.caller?.fairShare?.adjustUsage(this.#hub, -bytes);
    this.#hub.onResponded(bytes);
  }

  // ---- Responses

  #enqueue(frame: Uint8Array): void {
    // `enqueue` returns true for the first frame since the last flush.
    if (this.#writer.enqueue(frame)) this.#hub.scheduleFlush(this);
  }

  #closeWithError(error: EraftError, code: number): void {
    this.#hub.countRejection(error.code);
    this.#enqueue(encodeError(error, META_GROUP, /* requestId */ 0));
    // A WebSocket close reason is limited to 123 bytes. Cutting at 120 characters stays just below that.
    this.close(code, error.message.slice(0, 120));
  }

  #stopHandshakeTimer(): void {
    this.#handshakeTimer?.cancel();
    this.#handshakeTimer = undefined;
  }
}

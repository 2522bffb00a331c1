// One client's WebSocket connection: the handshake and admission control. answers.ts writes the responses.
//
// States: `new` until the hello frame arrives, `greeting` until the service has responded to it, then `open`, `closing`
// once the close frame is sent, and `closed`.
//
// Every accepted frame gets exactly one response unless the connection closes. No frame is dropped silently.

import type { Timer } from '../base/clock.js';
import { EraftError, type ErrorCode } from '../base/errors.js';
import { NumberMap } from '../base/number-map.js';
import type { SendCapacity } from '../base/room.js';
import type { Caller } from '../kv/access/access.js';
import { FrameAuditor } from '../kv/access/frame-acts.js';
import { framePermissions } from '../kv/access/frame-needs.js';
import type { Requester } from '../kv/requester.js';
import { encodeError } from '../proto/control-frames.js';
import { META_GROUP, FRAME, type FrameHeader, readFrameHeader, readRequestId } from '../proto/frame.js';
import { Answers, type AnswersShared } from './answers.js';
import type { ConnectionEvents, FrontConnection } from './fronts/front.js';

/** WebSocket close codes (RFC 6455, section 7.4.1). */
export const CLOSE = { goingAway: 1001, protocol: 1002, unsupported: 1003, policy: 1008, tryLater: 1013 } as const;

/** Responses of this size are flushed at once, because copying them costs more than a separate socket write. */
const LARGE_BYTES = 64 * 1024;

/** The services that ConnectionHub provides to each connection. */
export interface ConnectionShared extends AnswersShared {
  /** Authenticates the client. `onRevoked` is called if its token or rights change later. */
  identify(front: FrontConnection, dismiss: () => void): Caller | EraftError;
  /** Passes a request frame to the key-value service. */
  handle(frame: Uint8Array, from: Requester): void;
  /** Returns the encoded frame that announces the current leader. */
  leaderFrame(): Uint8Array;
  /**
   * Reserves memory for a request frame. `onResponded` releases it.
   *
   * @param connectionBytes - The bytes that the same connection already has in flight.
   * @returns The error to respond with, or undefined if the frame is admitted.
   */
  admit(bytes: number, before: number): EraftError | undefined;
  answered(bytes: number): void;
  /** Calls the connection's `flush` before control returns to the event loop. */
  flushLater(connection: ClientConnection): void;
  /** Calls the connection's `onTurnEnd` at the end of this event-loop turn, after other connections were served. */
  turnLater(connection: ClientConnection): void;
  refused(code: ErrorCode): void;
  /** The connection's last call. `frames` and `bytes` count the requests that were still in flight. */
  ended(connection: ClientConnection, frames: number, bytes: number, code: number): void;
}

export class ClientConnection implements ConnectionEvents, Requester {
  readonly #hub: ConnectionShared;
  readonly #front: FrontConnection;
  readonly #answers: Answers;
  #state: 'new' | 'greeting' | 'open' | 'closing' | 'closed' = 'new';
  /**
   * The authenticated client. It counts against its user's limits even before the handshake. If authentication failed,
   * it is undefined and `#authError` is the response to the hello frame.
   */
  readonly caller: Caller | undefined;
  readonly #denial: EraftError | undefined;
  readonly #acts = new FrameAuditor();
  /** Maps the number of each request in flight to the size of its frame. */
  readonly #inFlight = new NumberMap<number>();
  #inFlightBytes = 0;
  /** The requests in flight that are watches. */
  readonly #watches = new NumberMap<true>();
  #taken = 0;
  #leaving = false;
  #leaderTold = false;
  #timer: Timer | undefined;

  constructor(hub: ConnectionShared, front: FrontConnection) {
    this.#hub = hub;
    this.#front = front;
    this.#answers = new Answers(hub, front);
    const caller = hub.identify(front, () => this.#dismiss());
    if (EraftError.is(caller)) this.#denial = caller;
    else this.caller = caller;
    this.#timer = hub.clock.after(hub.limits.handshakeMs, () => this.#handshakeTooLate());
  }

  // ---- ConnectionEvents: called by the HTTP backend

  frame(bytes: Uint8Array, binary: boolean): void {
    if (!this.alive || this.caller?.isClosed) return;
    if (!binary) {
      this.close(CLOSE.unsupported, 'text messages are not supported: send binary frames (see docs/protocol.md)');
      return;
    }
    let header: FrameHeader;
    try {
      header = readFrameHeader(bytes);
    } catch (error) {
      this.#refuseConnection(error as EraftError, CLOSE.protocol);
      return;
    }
    this.#count();
    if (this.#state === 'open' && this.caller !== undefined) this.#take(this.caller, header, bytes);
    else this.#greet(header, bytes);
  }

  /**
   * Pauses the socket until the next turn once the client has sent `framesInFlightMax` frames in this one. One socket
   * read can deliver tens of thousands of small frames, and even rejecting them would starve other connections.
   */
  #count(): void {
    this.#taken += 1;
    if (this.#taken === 1) this.#hub.turnLater(this);
    if (this.#rests()) this.#front.pause();
  }

  #rests(): boolean {
    return this.#taken >= this.#hub.limits.framesInFlightMax;
  }

  /** Resets the per-turn frame count, and resumes the socket if that count had paused it. */
  turned(): void {
    const rested = this.#rests();
    this.#taken = 0;
    if (rested && !this.#answers.isPaused) this.#front.resume();
  }

  drained(): void {
    if (this.#answers.drained() && !this.#rests()) this.#front.resume();
  }

  closed(code: number): void {
    if (this.#state === 'closed') return;
    this.#state = 'closed';
    this.#acts.abandon();
    this.caller?.fairShare?.adjustUsage(this.#hub, -this.#inFlightBytes);
    this.caller?.close();
    this.#stopTimer();
    this.#hub.ended(this, this.#inFlight.size, this.#inFlightBytes, code);
    this.#answers.end();
    this.#inFlight.clear();
  }

  // ---- Requester: called by the key-value service

  get alive(): boolean {
    return this.#state !== 'closing' && this.#state !== 'closed';
  }

  get sendCapacity(): SendCapacity {
    return this.#answers.room;
  }

  reply(frame: Uint8Array): void {
    if (!this.alive) return;
    const kind = frame[0];
    if (this.#state === 'greeting') {
      this.#greeted(frame, kind === FRAME.welcome);
      return;
    }
    if (!this.#acts.onResponse(frame) && this.caller?.isClosed) return;
    this.caller?.recordBytesSent(frame.length);
    if (kind === FRAME.leader) this.#leaderTold = true;
    else this.#release(readRequestId(frame));
    if (frame.length < LARGE_BYTES || this.#front.copies !== true) this.#put(Buffer.from(frame));
    else {
      this.#put(frame);
      this.flush(); // `frame` is valid only during this call
    }
    if (this.#leaving) this.leave();
    if (this.caller?.isClosed) this.#dismiss();
  }

  /**
   * Closes the connection after its credentials were revoked. Responses to pending administrative requests are sent
   * first, because one of those requests may have caused the revocation.
   */
  #dismiss(): void {
    if (this.#acts.isEmpty) this.close(CLOSE.policy, 'the token or the rights of this user have changed');
  }

  // ---- Called by ConnectionHub

  /**
   * Sends an unsolicited frame. The frame is not copied and may be shared between connections, so it must not be
   * modified.
   */
  push(frame: Uint8Array): void {
    if (this.#state === 'open') this.#put(frame);
  }

  /** Sends the responses that were queued in this turn. */
  flush(): void {
    if (this.#state !== 'closed') this.#answers.flush();
  }

  /**
   * Closes the connection as soon as only watches are in flight, so that the client can move to another node without
   * waiting for other connections to drain.
   */
  leave(): void {
    this.#leaving = true;
    if (this.#inFlight.size === this.#watches.size) this.close(CLOSE.goingAway, 'the server is shutting down');
  }

  close(code: number, reason: string): void {
    if (!this.alive) return;
    this.flush();
    this.#stopTimer();
    this.#answers.stopTimer();
    if (this.#state !== 'closed') this.#state = 'closing';
    this.#front.close(code, reason);
  }

  terminate(): void {
    this.#front.terminate();
  }

  // ---- Handshake

  #greet(header: FrameHeader, bytes: Uint8Array): void {
    if (this.#state !== 'new' || header.kind !== FRAME.hello) {
      const error = new EraftError(
        'ERAFT_BAD_REQUEST',
        'the first frame must be hello, and no other frame may be sent before the welcome',
      );
      this.#refuseConnection(error, CLOSE.protocol);
      return;
    }
    if (this.#denial !== undefined) {
      this.#refuseConnection(this.#denial, CLOSE.policy);
      return;
    }
    this.#state = 'greeting';
    this.#hub.handle(bytes, this);
    this.#tellLeader();
  }

  #greeted(answer: Uint8Array, welcome: boolean): void {
    if (!welcome) {
      this.#put(Buffer.from(answer));
      this.close(CLOSE.policy, 'hello rejected; see the error frame');
      return;
    }
    this.#stopTimer();
    this.#state = 'open';
    this.#put(Buffer.from(answer));
  }

  /** Announces the leader after the welcome frame, unless the service has already done so. */
  #tellLeader(): void {
    if (this.#state === 'open' && !this.#leaderTold) this.#put(this.#hub.leaderFrame());
  }

  #handshakeTooLate(): void {
    const text = `no hello frame received within ${this.#hub.limits.handshakeMs} ms`;
    this.#refuseConnection(new EraftError('ERAFT_BAD_REQUEST', text), CLOSE.policy);
  }

  // ---- Requests

  #take(caller: Caller, header: FrameHeader, bytes: Uint8Array): void {
    const { limits } = this.#hub;
    if (header.kind === FRAME.hello || header.request === 0 || this.#inFlight.has(header.request)) {
      const why = header.kind === FRAME.hello ? 'duplicate hello frame' : `request number ${header.request} is 0 or already in use`;
      this.#refuseConnection(new EraftError('ERAFT_BAD_REQUEST', why), CLOSE.protocol);
      return;
    }
    const isWatch = header.kind === FRAME.watch;
    if (isWatch && this.#watches.size >= limits.watchesMax) {
      this.#overloaded(header, `this connection has reached its limit of ${limits.watchesMax} watches`);
      return;
    }
    if (!isWatch && this.#inFlight.size - this.#watches.size >= limits.framesInFlightMax) {
      this.#overloaded(header, `this connection has reached its limit of ${limits.framesInFlightMax} frames in flight`);
      return;
    }
    if (this.#inFlightBytes + bytes.length > limits.bytesInFlightMax) {
      this.#overloaded(header, `this connection would exceed its limit of ${limits.bytesInFlightMax} bytes in flight`);
      return;
    }
    const refusal =
      caller.authorize(framePermissions, bytes, bytes.length) ??
      (isWatch ? caller.checkWatchLimit(1) : undefined) ??
      this.#hub.admit(bytes.length, Math.max(this.#inFlightBytes, caller.fairShare?.requiredReserve(this.#hub) ?? 0));
    if (refusal !== undefined) {
      this.#answerError(header, refusal);
      return;
    }
    this.#acts.onRequest(caller, bytes);
    if (isWatch) {
      this.#watches.add(header.request, true);
      caller.setWatchCount(this.#watches.size);
    }
    this.#inFlight.add(header.request, bytes.length);
    this.#inFlightBytes += bytes.length;
    caller.fairShare?.adjustUsage(this.#hub, bytes.length);
    this.#hub.handle(bytes, this);
  }

  #overloaded(header: FrameHeader, why: string): void {
    this.#answerError(header, new EraftError('ERAFT_OVERLOADED', `${why}; wait for responses before sending more`));
  }

  #answerError(header: FrameHeader, error: EraftError): void {
    this.#hub.refused(error.code);
    this.#put(encodeError(error, header.group, header.request));
  }

  #release(request: number): void {
    const bytes = this.#inFlight.remove(request);
    if (bytes === undefined) return;
    if (this.#watches.remove(request)) this.caller?.setWatchCount(this.#watches.size);
    this.#inFlightBytes -= bytes;
    this.caller?.fairShare?.adjustUsage(this.#hub, -bytes);
    this.#hub.answered(bytes);
  }

  // ---- Responses

  #put(frame: Uint8Array): void {
    if (this.#answers.put(frame)) this.#hub.flushLater(this);
  }

  #refuseConnection(error: EraftError, code: number): void {
    this.#hub.refused(error.code);
    this.#put(encodeError(error, META_GROUP, 0));
    this.close(code, error.message.slice(0, 120));
  }

  #stopTimer(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }
}

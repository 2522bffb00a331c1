// The transport to a node in the same process. Requests and responses are passed by function calls.
import type { EraftError } from '../base/errors.js';
import type { SendCapacity } from '../base/send-capacity.js';
import { setImmediate } from '../base/timers.js';
import { isNodeFailure } from './channel.js';
import { type ClientTransport, LOCAL_LIMITS, type TransportEvents } from './client-transport.js';

type ServiceConnection = Pick<LocalConnection, 'reply' | 'alive' | 'sendCapacity'>;

/** The part of a node's key-value service that the transport uses. */
export interface FrameService {
  /** True once the node has closed or failed. Absent if the transport's owner reports that by calling `end`. */
  readonly isStopped?: boolean;
  /**
   * Handles one request. `frame` is valid only during the call. The response goes to `connection`, during the call or
   * later.
   */
  handle(frame: Uint8Array, connection: ServiceConnection): void;
  /** See `ClientTransport.cork`. */
  cork?(sendFrames: () => void): void;
  /** Called when a connection is no longer `alive`. */
  release?(connection: ServiceConnection): void;
  /** Continues the responses that were held back because of `sendCapacity`. */
  resumeReads?(): void;
}

/**
 * The transport of an embedded `Store`. It needs no handshake and never reconnects to the leader, because the local
 * node forwards requests.
 *
 * It goes down only after a malformed response, or while its service is detached. In a shared directory, the
 * transport gets a new service when another process becomes the owner.
 */
export class LocalTransport implements ClientTransport {
  #service: FrameService | undefined;
  #isShared = false;
  #user: string | undefined;
  #connection: LocalConnection | undefined;
  #sendCapacity: (() => SendCapacity) | undefined;
  #events: TransportEvents | undefined;

  /**
   * @param sendCapacity - Returns the size of response that the connection can accept now: 'any', 'small' or 'none'.
   *   By default there is no backpressure, because responses go directly to the caller.
   */
  constructor(service: FrameService | undefined, sendCapacity?: () => SendCapacity) {
    this.#service = service;
    this.#sendCapacity = sendCapacity;
  }

  /** Returns the transport of a listener's client, for all its users or for one; see `Requester.isShared`. */
  static shared(service: FrameService, sendCapacity?: () => SendCapacity, user?: string): LocalTransport {
    const transport = new LocalTransport(service, sendCapacity);
    transport.#isShared = true;
    transport.#user = user;
    return transport;
  }

  /** Replaces the constructor's `sendCapacity`. Call it before `open`. */
  limitResponses(sendCapacity: () => SendCapacity): void {
    this.#sendCapacity = sendCapacity;
  }

  /** Tells the service that the send capacity has grown. */
  resumeReads(): void {
    this.#service?.resumeReads?.();
  }

  open(events: TransportEvents): void {
    this.#events = events;
    if (this.#service === undefined || this.#connection !== undefined) return;
    this.#connection = new LocalConnection(events, this.#sendCapacity, this.#isShared, this.#user);
    events.onUp(LOCAL_LIMITS);
  }

  /** Detaches the service. The transport is down until `attach` is called. */
  detach(reason: EraftError): void {
    this.#dropConnection();
    this.#service = undefined;
    this.#events?.onDown(reason);
  }

  /** Attaches a new service for the same node, and brings the transport up. */
  attach(service: FrameService): void {
    this.#service = service;
    if (this.#events !== undefined) this.open(this.#events);
  }

  send(frame: Uint8Array): void {
    if (this.#connection !== undefined) this.#service?.handle(frame, this.#connection);
  }

  cork(sendFrames: () => void): void {
    if (this.#service?.cork === undefined) sendFrames();
    else this.#service.cork(sendFrames);
  }

  pinConnection(): () => void {
    return () => undefined; // This transport never switches nodes.
  }

  /**
   * Called after a malformed response or a reported node failure. Reconnects in the first case. In the second, the
   * transport ends only if the node has really stopped: an exception in the handler of a single request is also
   * reported as ERAFT_FAILED, and must not disable a client that all requests of a listener share.
   */
  fail(reason: EraftError): void {
    const events = this.#events;
    if (events === undefined) return;
    if (isNodeFailure(reason)) {
      if (this.#service?.isStopped === true) this.end(reason);
      return;
    }
    this.#dropConnection();
    events.onDown(reason);
    setImmediate(() => {
      // Reconnect, unless the transport was closed in the meantime.
      if (this.#events === events) this.open(events);
    });
  }

  /** Ends the transport because the node has failed. All pending and future calls reject with `reason`. */
  end(reason: EraftError): void {
    const events = this.#events;
    this.close();
    events?.onEnded(reason);
  }

  close(): void {
    this.#dropConnection();
    this.#events = undefined;
  }

  #dropConnection(): void {
    if (this.#connection === undefined) return;
    this.#connection.alive = false;
    this.#service?.release?.(this.#connection);
    this.#connection = undefined;
  }
}

/**
 * Receives the service's responses. A new one is created each time the transport comes up, so that late responses to an
 * earlier connection are dropped.
 */
class LocalConnection {
  readonly isShared: boolean;
  readonly user: string | undefined;
  alive = true;
  readonly #events: TransportEvents;
  readonly #sendCapacity: (() => SendCapacity) | undefined;

  constructor(
    events: TransportEvents,
    sendCapacity: (() => SendCapacity) | undefined,
    isShared: boolean,
    user: string | undefined,
  ) {
    this.isShared = isShared;
    this.user = user;
    this.#events = events;
    this.#sendCapacity = sendCapacity;
  }

  get sendCapacity(): SendCapacity | undefined {
    return this.#sendCapacity?.();
  }

  reply(frame: Uint8Array): void {
    if (this.alive) this.#events.onFrame(frame);
  }
}

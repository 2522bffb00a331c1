// The transport to a node in the same process. Requests and responses are passed by function calls.
import type { EraftError } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';
import type { Room } from '../base/room.js';
import { setImmediate } from '../base/timers.js';
import { isAboutReplica } from './channel.js';
import type { Link, LinkEvents, LinkLimits } from './link.js';

/** The part of a node's key-value service that the transport uses. */
export interface FrameService {
  /**
   * Handles one request. `frame` is valid only during the call. The response goes to `connection`, during the call or
   * later.
   */
  handle(
    frame: Uint8Array,
    from: { reply(frame: Uint8Array): void; readonly alive: boolean; readonly room: Room },
  ): void;
}

/** The limits that a network client would receive in the handshake. */
const LOCAL_LIMITS: LinkLimits = {
  keyBytesMax: LIMITS.keyBytesMax,
  valueBytesMax: LIMITS.valueBytesMax,
  frameBytesMax: LIMITS.clientFrameBytesMax,
  batchCommandsMax: LIMITS.batchCommandsMax,
  inflightBatchesMax: LIMITS.sessionWindow,
};

/**
 * Needs no handshake and does not follow the leader, because the local node forwards requests. It goes down only after
 * a malformed response, or while its service is detached.
 */
export class LocalLink implements Link {
  #service: FrameService | undefined;
  #end: LocalEnd | undefined;
  readonly #room: () => Room;
  #events: LinkEvents | undefined;

  /**
   * @param sendCapacity - Returns how large a response may be. Default: unlimited, because responses go directly to the
   *   caller.
   */
  constructor(service: FrameService | undefined, room: () => Room = () => 'any') {
    this.#service = service;
    this.#room = room;
  }

  open(events: LinkEvents): void {
    this.#events = events;
    if (this.#service === undefined || this.#end !== undefined) return;
    this.#end = new LocalEnd(events, this.#room);
    events.up(LOCAL_LIMITS);
  }

  /** Detaches the service. The transport is down until `attach` is called. */
  leave(reason: EraftError): void {
    this.#service = undefined;
    this.#drop();
    this.#events?.down(reason);
  }

  /** Attaches a new service for the same node, and brings the transport up. */
  arrive(service: FrameService): void {
    this.#service = service;
    if (this.#events !== undefined) this.open(this.#events);
  }

  send(frame: Uint8Array): void {
    if (this.#end !== undefined) this.#service?.handle(frame, this.#end);
  }

  learn(): void {
    // There is no other node to connect to.
  }

  follow(): void {
    // The local node forwards requests to the leader.
  }

  lead(): void {
    // The local node forwards requests to the shard's leader.
  }

  stay(): () => void {
    return () => undefined; // This transport never switches nodes.
  }

  leaderless(): void {
    // There is no other node to connect to.
  }

  fail(reason: EraftError): void {
    const events = this.#events;
    if (events === undefined) return;
    if (isAboutReplica(reason)) {
      this.end(reason); // The only node has stopped serving, so reconnecting cannot help.
      return;
    }
    this.#drop();
    events.down(reason);
    setImmediate(() => {
      if (this.#events === events) this.open(events);
    });
  }

  /** Ends the transport because the node has failed. All pending and future calls reject with `reason`. */
  end(reason: EraftError): void {
    const events = this.#events;
    this.close();
    events?.ended(reason);
  }

  close(): void {
    this.#drop();
    this.#events = undefined;
  }

  #drop(): void {
    if (this.#end !== undefined) this.#end.alive = false;
    this.#end = undefined;
  }
}

/**
 * Receives the service's responses. A new one is created each time the transport comes up, so that late responses to an
 * earlier connection are dropped.
 */
class LocalEnd {
  alive = true;
  readonly #events: LinkEvents;
  readonly #room: () => Room;

  constructor(events: LinkEvents, room: () => Room) {
    this.#events = events;
    this.#room = room;
  }

  get room(): Room {
    return this.#room();
  }

  reply(frame: Uint8Array): void {
    if (this.alive) this.#events.frame(frame);
  }
}

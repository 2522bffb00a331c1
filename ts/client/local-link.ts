// A link that ends in the same process: frames go to the service of a replica by a call, answers come back by another.
import type { EraftError } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';
import type { Room } from '../base/room.js';
import { setImmediate } from '../base/timers.js';
import { isAboutReplica } from './channel.js';
import type { Link, LinkEvents, LinkLimits } from './link.js';

/** The replica's side, as far as a link sees it. */
export interface FrameService {
  /** frame: valid only during the call. from: gets the answer, during the call or later. */
  handle(
    frame: Uint8Array,
    from: { reply(frame: Uint8Array): void; readonly alive: boolean; readonly room: Room },
  ): void;
}

/** What a Welcome would say. */
const LOCAL_LIMITS: LinkLimits = {
  keyBytesMax: LIMITS.keyBytesMax,
  valueBytesMax: LIMITS.valueBytesMax,
  frameBytesMax: LIMITS.clientFrameBytesMax,
  batchCommandsMax: LIMITS.batchCommandsMax,
  inflightBatchesMax: LIMITS.sessionWindow,
};

/** No handshake, no leader to follow (the replica forwards), and never down, unless an answer was malformed or its service has gone. */
export class LocalLink implements Link {
  #service: FrameService | undefined;
  #end: LocalEnd | undefined;
  readonly #room: () => Room;
  #events: LinkEvents | undefined;

  /** room: for answers to whoever uses this link. Default: any, as the answers are theirs to hold. */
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

  /** Its service has gone: it is down until `arrive`. */
  leave(reason: EraftError): void {
    this.#service = undefined;
    this.#drop();
    this.#events?.down(reason);
  }

  /** The same replica is reached through this from now on. */
  arrive(service: FrameService): void {
    this.#service = service;
    if (this.#events !== undefined) this.open(this.#events);
  }

  send(frame: Uint8Array): void {
    if (this.#end !== undefined) this.#service?.handle(frame, this.#end);
  }

  learn(): void {
    // There is only this replica.
  }

  follow(): void {
    // A replica forwards to the leader by itself.
  }

  lead(): void {
    // Likewise.
  }

  stay(): () => void {
    return () => undefined; // it never moves
  }

  leaderless(): void {
    // There is no other replica to go to.
  }

  fail(reason: EraftError): void {
    const events = this.#events;
    if (events === undefined) return;
    if (isAboutReplica(reason)) {
      this.end(reason); // there is no other replica, and this one answers nothing any more
      return;
    }
    this.#drop();
    events.down(reason);
    setImmediate(() => {
      if (this.#events === events) this.open(events);
    });
  }

  /** The replica has failed: every call rejects with this, now and later. */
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

/** Who the service answers: one for each time that the link is up, so that a late answer finds nobody. */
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

import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { decodeScanPage, SNAPSHOT } from '../../proto/scan-frames.js';
import type { Pending } from '../pending.js';
import type { Requester } from '../requester.js';
import { PeerRequester } from '../routing/peer-requesters.js';

interface Held {
  readonly group: number;
  readonly from: Requester;
  readonly usedAt: number;
}

/**
 * Tracks which client holds each read snapshot. Closes the snapshots of disconnected clients, and stops one client from
 * using up all slots.
 */
export class Views {
  readonly #max: number;
  readonly #idleMs: number;
  readonly #clock: Clock;
  readonly #close: (view: number, group: number) => void;
  readonly #open = new Map<number, Held>();
  readonly #opening = new Set<Pending>();

  /**
   * @param idleMs - The idle time after which the storage engine releases a read snapshot.
   * @param closeSnapshot - Releases a read snapshot, on whichever node holds it.
   */
  constructor(max: number, idleMs: number, clock: Clock, close: (view: number, group: number) => void) {
    this.#max = max;
    this.#clock = clock;
    this.#idleMs = idleMs;
    this.#close = close;
  }

  /**
   * Tracks a scan that uses a read snapshot.
   *
   * @param snapshotId - The id of an open read snapshot, or `SNAPSHOT.open` to open one.
   * @throws EraftError ERAFT_OVERLOADED if the client already holds as many read snapshots as remain free.
   */
  follow(pending: Pending, view: number): void {
    // A forwarding node has already applied this limit to its own clients.
    if (view === SNAPSHOT.open && !this.#opening.has(pending) && !(pending.from instanceof PeerRequester)) {
      const mine = this.#heldBy(pending.from);
      const taken = this.#open.size + this.#opening.size;
      if (mine >= this.#max - taken) {
        const why = `too many read snapshots: ${taken} are open, this client holds ${mine}, and the limit is ${this.#max} (readSnapshotsMax)`;
        throw new EraftError('ERAFT_OVERLOADED', `${why}. Finish a snapshot scan first`);
      }
      this.#opening.add(pending);
    }
    pending.onReply = (frame, heard) => this.#onReply(pending, view, frame, heard);
  }

  /** Stops tracking a read snapshot that its client has closed. */
  forget(view: number): void {
    this.#open.delete(view);
  }

  /** Closes the read snapshots that are idle, or whose clients have disconnected. */
  sweep(): void {
    const now = this.#clock.now();
    for (const pending of this.#opening) if (pending.abandoned()) this.#opening.delete(pending);
    this.#closeAll(({ from, usedAt }) => !from.alive || now - usedAt > this.#idleMs);
  }

  /**
   * Closes the read snapshots that were opened for forwarding nodes. Called on loss of leadership, because those nodes
   * will send further requests, including close requests, to the new leader.
   */
  leaveToOthers(group: number): void {
    this.#closeAll((held) => held.group === group && held.from instanceof PeerRequester);
  }

  #closeAll(isOver: (held: Held) => boolean): void {
    for (const [view, held] of this.#open) {
      if (!isOver(held)) continue;
      this.#open.delete(view);
      this.#close(view, held.group);
    }
  }

  #heldBy(from: Requester): number {
    let held = 0;
    for (const other of this.#open.values()) if (other.from === from) held += 1;
    for (const other of this.#opening) if (other.from === from) held += 1;
    return held;
  }

  #onReply(pending: Pending, asked: number, frame: Uint8Array, heard: boolean): void {
    this.#opening.delete(pending);
    if (frame[0] !== FRAME.scanPage) return;
    const { more, snapshot } = decodeScanPage(frameBody(frame));
    if (!more) this.#open.delete(asked);
    else if (heard) this.#open.set(snapshot, { group: pending.group, from: pending.from, usedAt: this.#clock.now() });
    else if (asked === SNAPSHOT.open) this.#close(snapshot, pending.group); // the client never received its id
  }
}

import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { leavesEnoughFree } from '../../base/pool.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { decodeScanPage, type ScanSnapshot } from '../../proto/scan-frames.js';
import type { PendingRequest } from '../pending-request.js';
import { holderOf, type Requester } from '../requester.js';
import { PeerRequester } from '../routing/peer-requesters.js';

interface OpenSnapshot {
  readonly group: number;
  readonly requester: Requester;
  readonly lastUsedAt: number;
}

/**
 * Tracks which client holds each read snapshot. Closes the snapshots of disconnected clients. At most `max` snapshots
 * can be open, and no single client may take all these slots.
 */
export class ReadSnapshotTracker {
  readonly #max: number;
  readonly #idleMs: number;
  readonly #clock: Clock;
  readonly #closeSnapshot: (snapshotId: number, group: number) => void;
  readonly #open = new Map<number, OpenSnapshot>();
  /** The scans that have asked for a new read snapshot and have no response yet. */
  readonly #opening = new Set<PendingRequest>();

  /**
   * @param idleMs - The idle time after which the storage engine releases a read snapshot.
   * @param closeSnapshot - Releases a read snapshot, on whichever node holds it.
   */
  constructor(max: number, idleMs: number, clock: Clock, closeSnapshot: (snapshotId: number, group: number) => void) {
    this.#max = max;
    this.#clock = clock;
    this.#idleMs = idleMs;
    this.#closeSnapshot = closeSnapshot;
  }

  /**
   * Tracks a scan that uses a read snapshot.
   *
   * @throws EraftError ERAFT_OVERLOADED if the client already holds as many read snapshots as there are free slots. One
   *   client can thus take at most half of the slots that the others leave.
   */
  trackScan(pending: PendingRequest, snapshot: ScanSnapshot, isRedisReply: boolean): void {
    // A forwarding peer has already applied the limit to its clients. The scans by which its Redis listener streams a
    // large reply are limited here too, because the replies of a few nodes would otherwise take all slots.
    const isLimited = isRedisReply || !(pending.requester instanceof PeerRequester);
    if (snapshot.type === 'open' && !this.#opening.has(pending) && isLimited) {
      const heldByClient = this.#countHeldBy(pending.requester);
      const totalCount = this.#open.size + this.#opening.size;
      if (!leavesEnoughFree(this.#max - totalCount - 1, heldByClient, /* heldByUser */ 0)) {
        const reason = `too many read snapshots: ${totalCount} are open, this client holds ${heldByClient}, and the limit is ${this.#max}`;
        throw new EraftError('ERAFT_OVERLOADED', `${reason}. Finish a snapshot scan first`);
      }
      this.#opening.add(pending);
    }
    pending.observeResponses((frame, isDelivered) => this.#onReply(pending, snapshot, frame, isDelivered));
  }

  /** Stops tracking a read snapshot that its client has closed. */
  forget(snapshotId: number): void {
    this.#open.delete(snapshotId);
  }

  /** Closes the read snapshots that are idle, or whose clients have disconnected. */
  tick(): void {
    const now = this.#clock.now();
    for (const pending of this.#opening) if (pending.releaseIfAbandoned()) this.#opening.delete(pending);
    this.#closeMatching(({ requester, lastUsedAt }) => !requester.alive || now - lastUsedAt > this.#idleMs);
  }

  /**
   * Closes the group's read snapshots that were opened for requests which other nodes forwarded. Called on loss of
   * leadership, because those nodes will send further requests, including close requests, to the new leader.
   */
  closeForwarded(group: number): void {
    this.#closeMatching((entry) => entry.group === group && entry.requester instanceof PeerRequester);
  }

  #closeMatching(shouldClose: (entry: OpenSnapshot) => boolean): void {
    for (const [snapshotId, entry] of this.#open) {
      if (!shouldClose(entry)) continue;
      this.#open.delete(snapshotId);
      this.#closeSnapshot(snapshotId, entry.group);
    }
  }

  #countHeldBy(requester: Requester): number {
    const holder = clientOf(requester);
    let count = 0;
    for (const other of this.#open.values()) if (clientOf(other.requester) === holder) count += 1;
    for (const other of this.#opening) if (clientOf(other.requester) === holder) count += 1;
    return count;
  }

  /**
   * Updates the open snapshots from a scan's response. `isDelivered` is false if the request has already timed out or
   * its client has disconnected.
   */
  #onReply(pending: PendingRequest, requested: ScanSnapshot, frame: Uint8Array, isDelivered: boolean): void {
    // A request whose result was discarded may run again.
    if (isDelivered || pending.releaseIfAbandoned()) this.#opening.delete(pending);
    if (frame[0] !== FRAME.scanPage) return;
    const { snapshotId } = decodeScanPage(frameBody(frame));
    if (snapshotId === undefined) {
      // The storage engine releases the snapshot itself after the last page.
      if (requested.type === 'existing') this.#open.delete(requested.id);
    } else if (isDelivered) {
      this.#open.set(snapshotId, { group: pending.group, requester: pending.requester, lastUsedAt: this.#clock.now() });
    } else if (requested.type === 'open') {
      // The client never received the id, so it cannot close the snapshot.
      this.#closeSnapshot(snapshotId, pending.group);
    }
  }
}

/** Each forwarded request has its own requester, so the peer's connection identifies their sender. */
function clientOf(requester: Requester): object {
  return requester instanceof PeerRequester ? requester.sink : holderOf(requester);
}

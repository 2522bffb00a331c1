import { invariant } from './invariant.js';
import type { SnapshotPosition } from './ready.js';

// SAFETY: messages keep arriving while a snapshot replaces the log and the state machine.
// Claim:   whether a crash leaves the old state or the new one, no vote or acknowledgement becomes false and no
//          committed entry is lost.
// Why:     the log is unchanged until `finish`, so votes and acknowledgements are based on the old log, as if the
//          snapshot had not arrived. That is valid because the leader has not yet counted the snapshot for this
//          replica. The snapshot covers every acknowledgement of this term (`FollowerTermState.onSnapshot`), and an
//          entry above it that was acknowledged in an earlier term can no longer be committed. The snapshot contains
//          only committed entries, so a new term does not cancel the installation.
// Assumes: during the installation, appends are treated as heartbeats, no entries are emitted to be applied, and the
//          replica does not campaign, because it could win with a log that is being dropped. The installation is
//          emitted only once the term is durable; otherwise a crash could leave a log whose last term exceeds the term
//          on disk.
// Tested:  transcripts/snapshot-*.txt; snapshots.test.ts; random.test.ts, after every step.
/**
 * Tracks the snapshot that a follower is installing, if any. The Raft core requests the installation through
 * `Ready.install`, once the current term is on disk (`termDurable`), and its caller performs it.
 */
export class SnapshotInstall {
  #snapshot: SnapshotPosition | null = null;
  #requested = false;

  get inProgress(): boolean {
    return this.#snapshot !== null;
  }

  /** Returns whether the next Ready should request the installation. */
  isPending(termDurable: boolean): boolean {
    return this.#snapshot !== null && !this.#requested && termDurable;
  }

  begin(index: number, term: number): void {
    invariant(this.#snapshot === null, 'at most one snapshot installation at a time: index', index);
    this.#snapshot = Object.freeze({ index, term });
    this.#requested = false;
  }

  /** Returns the snapshot to install the first time that it is pending, and null otherwise. */
  take(termDurable: boolean): SnapshotPosition | null {
    if (!this.isPending(termDurable)) return null;
    this.#requested = true;
    return this.#snapshot;
  }

  /** Ends the installation, whether it succeeded or failed, and returns its snapshot. */
  finish(index: number): SnapshotPosition {
    const snapshot = this.#snapshot;
    invariant(snapshot !== null && this.#requested, 'a finished installation must have been requested: index', index);
    invariant(
      snapshot.index === index,
      'the finished snapshot must be the requested one: finished, requested',
      index,
      snapshot.index,
    );
    this.#snapshot = null;
    return snapshot;
  }
}

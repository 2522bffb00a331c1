import { invariant } from './invariant.js';
import type { SnapshotPoint } from './ready.js';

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
/** Tracks the snapshot that a follower is installing, if any. */
export class Installation {
  #point: SnapshotPoint | null = null;
  #handed = false;

  get underWay(): boolean {
    return this.#point !== null;
  }

  /** Returns whether the next Ready should request the installation. */
  isDue(termDurable: boolean): boolean {
    return this.#point !== null && !this.#handed && termDurable;
  }

  begin(index: number, term: number): void {
    invariant(this.#point === null, 'at most one snapshot installation at a time: index', index);
    this.#point = Object.freeze({ index, term });
    this.#handed = false;
  }

  /** Returns the snapshot to install the first time that it is pending, and null otherwise. */
  take(termDurable: boolean): SnapshotPoint | null {
    if (!this.isDue(termDurable)) return null;
    this.#handed = true;
    return this.#point;
  }

  /** Ends the installation, whether it succeeded or failed, and returns its snapshot. */
  end(index: number): SnapshotPoint {
    const point = this.#point;
    invariant(point !== null && this.#handed, 'a finished installation must have been requested: index', index);
    invariant(point.index === index, 'the finished snapshot must be the requested one: finished, requested', index, point.index);
    this.#point = null;
    return point;
  }
}

import type { EraftError } from '../../base/errors.js';
import type { SnapshotPosition } from '../../raft/ready.js';

/** The description of a snapshot that the sender offers before the transfer. */
export interface OfferedSnapshot extends SnapshotPosition {
  /** 32 random hexadecimal digits that identify the snapshot. */
  readonly id: string;
  /** The number of chunks in which the file is sent, including its header and its trailer. */
  readonly chunks: number;
  readonly bytes: number;
}

/** A snapshot that is complete, durable and verified. */
export interface SnapshotInfo extends OfferedSnapshot {
  /** The log time of the last entry that it covers, in milliseconds. */
  readonly time: number;
  /** The lowest revision that a command after the snapshot can have. */
  readonly nextRevision: number;
  /** The group's encoded membership configuration, as the snapshot's creator knew it, if it had one. */
  readonly conf?: Uint8Array;
}

/** Receives either an error or a value. It is called exactly once, in a later iteration of the event loop. */
export type Callback<T> = (error: EraftError | null, value: T | null) => void;

/**
 * The snapshot files of one replica. At any time, at most one is being created, at most one received and at most one
 * installed.
 *
 * An operation that fails has changed nothing, unless the whole storage engine has failed, which it reports separately.
 */
export interface SnapshotFiles {
  /**
   * Returns the most recently created or received snapshot, or null if there is none. Older snapshots are deleted
   * automatically, and so is the latest one once the log is compacted past it.
   */
  latest(): SnapshotInfo | null;
  /** Prevents the deletion of a snapshot until `unpin` is called. */
  pin(id: string): void;
  unpin(id: string): void;
  /** Creates a snapshot at the current applied index. Entries continue to be applied while it is written. */
  create(done: Callback<SnapshotInfo>): void;
  /**
   * Opens a snapshot as a stream for a backup, without storing a file, and passes the stream id to `done`.
   * @param source - The stream contains the state of shard `group` in the cross-shard snapshot `snapshotId`. Without
   *   that id, it contains the applied state.
   */
  openStream(
    done: Callback<number>,
    source: { readonly snapshotId: number | undefined; readonly group: number; readonly content: Uint8Array },
  ): void;
  /** Reads the next bytes of a stream. An empty result marks the end. */
  readStream(stream: number, done: Callback<Uint8Array>): void;
  /** Must be called for every opened stream. */
  closeStream(stream: number): void;
  /** Reads one chunk of a snapshot file and verifies its checksum. */
  read(id: string, chunk: number, done: Callback<Uint8Array>): void;
  /** Starts or resumes receiving a snapshot, and passes the number of the first missing chunk to `done`. */
  receive(offered: OfferedSnapshot, done: Callback<number>): void;
  /**
   * Stores a chunk, which is copied before this returns. Passes the number of the next missing chunk to `done`, or the
   * chunk count if the snapshot is complete.
   */
  receiveChunk(chunk: number, bytes: Uint8Array, done: Callback<number>): void;
  /**
   * Replaces the state machine and the log with the fully received snapshot at `position`, and saves the encoded
   * membership `conf` with it. If a crash interrupts the installation, it resumes on the next start.
   */
  install(position: SnapshotPosition, conf: Uint8Array, done: Callback<true>): void;
}

import type { EngineSnapshot } from './native.js';

/** A complete snapshot file, which holds a group's state after the entry at `index`. */
export type SnapshotFile = Readonly<EngineSnapshot>;

/** The description of a `SnapshotFile` that the sender transmits before its chunks. */
export interface SnapshotAnnouncement {
  /** The unique id of the snapshot, as 32 hex digits. */
  readonly id: string;
  readonly index: number;
  readonly term: number;
  /** The number of chunks. */
  readonly chunks: number;
  /** The size of the whole file. */
  readonly bytes: number;
}

/**
 * The Raft snapshots of the groups in a data directory. They are created in the background, transferred in chunks, and
 * installed atomically.
 *
 * No method blocks on disk I/O. A slow operation takes a `tag`, a request id that the caller chooses. Its response
 * arrives through `Storage.takeResponses` with that tag, and holds either the result or an error. In the simulator,
 * `Storage.step` performs these operations one chunk at a time.
 *
 * Chunks are numbered from 0, and each has its own checksum. The first is the header, and the last is a trailer that
 * proves completeness. Their concatenation is the snapshot file, which is also a valid backup
 * (docs/internals/snapshot-format.md).
 */
export interface SnapshotStore {
  /**
   * Creates a snapshot of the applied state without pausing writes. The response is empty, and arrives once that state
   * is in a durable snapshot, which `latest` then returns. An existing snapshot of the same state is reused.
   *
   * Fails with `ERAFT_OVERLOADED` if this group is already creating a snapshot or too many groups are, and with
   * `ERAFT_BAD_REQUEST` if nothing is applied. `ERAFT_DISK_FULL` and `ERAFT_IO` leave no partial file.
   */
  create(group: number, tag: number): void;
  /**
   * Like `create`, but the file is kept for the operator: it is never sent to a peer or deleted. The response is its
   * path within the data directory.
   */
  archive(group: number, tag: number): void;
  /**
   * Starts a digest (see `Storage.digest`) of the applied state, which later writes do not affect. It replaces any
   * earlier digest of the group. Returns the applied index that it describes, or null if the group has no state.
   */
  startDigest(group: number): number | null;
  /**
   * Performs a few milliseconds of the digest's work. The response is the digest, or is empty if more work remains.
   * After an error, the digest must be stopped.
   */
  advanceDigest(group: number, tag: number): void;
  /** Must be called for every digest. It pins a RocksDB snapshot, which keeps overwritten data on disk. */
  stopDigest(group: number): void;
  /**
   * Opens a snapshot stream for a backup, which needs no local disk space. The response is the stream id, as a
   * little-endian u32.
   *
   * Fails with `ERAFT_OVERLOADED` if too many streams are open, and with `ERAFT_BAD_REQUEST` if nothing is applied.
   *
   * @param crossShardId - The point-in-time view of several shards to read from (`StateMachine.pinCrossShardSnapshot`),
   *   or undefined to read the applied state.
   * @param content - What to read; see proto/backup-content.ts.
   */
  openStream(group: number, crossShardId: number | undefined, tag: number, content: Uint8Array): void;
  /**
   * Responds with the next bytes of the stream, or with none at its end. Fails with `ERAFT_SNAPSHOT_LOST` after
   * `closeStream`.
   */
  readStream(stream: number, tag: number): void;
  /** Must be called for every stream. An open stream pins a RocksDB snapshot, which keeps overwritten data on disk. */
  closeStream(stream: number): void;
  /**
   * Returns the most recently created or received snapshot, or null. Each call allocates a new object.
   *
   * A snapshot is deleted when a newer one exists or the log is compacted past its index, unless `retain` protects it.
   */
  latest(group: number): SnapshotFile | null;
  /**
   * Prevents the snapshot's deletion until a matching `release`, or until the storage closes. Returns false if it is
   * already deleted.
   */
  retain(id: string): boolean;
  release(id: string): void;
  /**
   * Responds with one chunk of a snapshot, after verifying its checksum.
   *
   * Fails with `ERAFT_SNAPSHOT_LOST` if the snapshot was deleted; send the latest one instead. Fails with
   * `ERAFT_DATA_DAMAGED` if the snapshot is corrupt; `latest` then no longer returns it, and a new one must be created.
   */
  readChunk(id: string, chunk: number, tag: number): void;
  /**
   * Starts or resumes receiving a snapshot, also after a restart. The response is the number of the next chunk that is
   * needed, as a little-endian u32, or `announcement.chunks` if the snapshot is complete. Any other partial snapshot of
   * the group is deleted.
   *
   * Fails with `ERAFT_BAD_REQUEST` if the announcement is invalid or the snapshot is not ahead of the applied index.
   */
  beginReceive(group: number, announcement: SnapshotAnnouncement, tag: number): void;
  /**
   * Copies a received chunk from buffer[start..end), then verifies and writes it. The response is the number of the
   * next chunk, as for `beginReceive`. If that equals `chunks`, the snapshot is complete, verified and durable, and can
   * be installed.
   *
   * `ERAFT_BAD_REQUEST` (an unexpected chunk) and `ERAFT_DATA_DAMAGED` change nothing. After `ERAFT_DISK_FULL` or
   * `ERAFT_IO`, call `beginReceive` again.
   */
  receiveChunk(group: number, chunk: number, buffer: Uint8Array, start: number, end: number, tag: number): void;
  /**
   * Replaces the group's state with the fully received snapshot that ends with the entry (index, term). If the log
   * contains that entry, the later entries are kept; otherwise the log becomes empty. The current term and vote are
   * unchanged. A crash leaves either the old state or the new one.
   *
   * The response is empty, and arrives once the installation is durable. Until then the caller must not append or apply
   * entries, and reads fail with `ERAFT_OVERLOADED`.
   *
   * `ERAFT_BAD_REQUEST` (the snapshot is older than the applied state), `ERAFT_DATA_DAMAGED`, `ERAFT_DATA_MISMATCH` (it
   * is from another cluster) and `ERAFT_DISK_FULL` change nothing. Any other error stops the storage engine, and the
   * installation resumes on the next start.
   *
   * @param conf - The encoded Raft membership to save as of `index`. Default: the one in the snapshot.
   */
  install(group: number, index: number, term: number, tag: number, conf?: Uint8Array): void;
}

/** The result of a requested log compaction. It has no `id` if the disk had no room for a snapshot. */
export type CompactionResult = Pick<SnapshotFile, 'index' | 'term' | 'bytes'> & { readonly id?: string };

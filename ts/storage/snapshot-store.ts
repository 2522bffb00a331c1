/** The description of a snapshot that the sender transmits before its chunks. */
export interface SnapshotAnnouncement {
  /** The unique id of the snapshot, as 32 hex digits. */
  readonly id: string;
  readonly index: number;
  readonly term: number;
  /** An estimate of the disk space that its rows need. */
  readonly bytes: number;
}

/**
 * The Raft snapshots of the groups in a data directory. A snapshot is read in chunks from a pinned view of the store,
 * written into a separate keyspace of the receiver's store, and installed atomically. Neither side writes a file.
 * Backups, archives and digests are here too, because they read the same kind of pinned view.
 *
 * No method blocks on disk I/O. A slow operation takes a `tag`, a request id that the caller chooses. Its response
 * arrives through `Storage.takeResponses` with that tag, and holds either the result or an error. In the simulator,
 * `Storage.step` performs these operations one chunk at a time.
 *
 * Chunks are numbered from 0, and each has its own checksum. The first is the header, and the last is a trailer that
 * proves completeness. Their concatenation is a valid backup (docs/internals/snapshot-format.md).
 */
export interface SnapshotStore {
  /**
   * Opens a stream of the applied state for another replica. The response is { stream id u32, zero u32, estimated bytes
   * u64, the first chunk }. Fails with `ERAFT_BAD_REQUEST` if nothing is applied.
   */
  openSnapshot(group: number, tag: number): void;
  /**
   * Writes the applied state to a file that is kept for the operator. The response is its path within the data
   * directory. `ERAFT_DISK_FULL` and `ERAFT_IO` leave no partial file.
   */
  archive(group: number, tag: number): void;
  /**
   * Deletes earlier archives of the same group as the complete archive `newPath`, and yields their paths. Keeps the
   * oldest, which is closest to the cause of a recurring divergence, and the newest of the earlier archives. Absent on
   * an in-memory disk, and after `attachStorage`.
   */
  readonly pruneArchives?: ((newPath: string) => AsyncIterable<string>) | undefined;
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
   * @param crossShardId - The point-in-time view of several shards to read from
   *   (`KvStateMachine.pinCrossShardSnapshot`), or undefined to read the applied state.
   * @param content - What to read; see ts/backup/proto/content.ts.
   */
  openStream(group: number, crossShardId: number | undefined, tag: number, content: Uint8Array): void;
  /**
   * Responds with the next chunk of the stream, or with nothing at its end. Fails with `ERAFT_SNAPSHOT_LOST` after
   * `closeStream`.
   */
  readStream(stream: number, tag: number): void;
  /** Must be called for every stream. An open stream pins a RocksDB snapshot, which keeps overwritten data on disk. */
  closeStream(stream: number): void;
  /**
   * Starts to receive a snapshot, and discards any other that the group has not installed. The response is empty. A
   * restart discards the snapshot too.
   *
   * If the snapshot would not fit, the call fails with `ERAFT_OVERLOADED` while another transfer occupies disk space,
   * and otherwise with `ERAFT_DISK_FULL`. It fails with `ERAFT_BAD_REQUEST` if the announcement is invalid.
   */
  beginReceive(group: number, announcement: SnapshotAnnouncement, tag: number): void;
  /**
   * Copies the next chunk, then verifies it and stores its rows. The response is empty, or is the snapshot's header if
   * the snapshot is now complete and can be installed.
   *
   * `ERAFT_BAD_REQUEST`, `ERAFT_DATA_DAMAGED`, `ERAFT_DATA_MISMATCH` (it is from another cluster), `ERAFT_DISK_FULL`
   * and `ERAFT_IO` discard the snapshot.
   */
  receiveChunk(group: number, chunk: Uint8Array, tag: number): void;
  /** Discards the snapshot that the group has not installed, if there is one. Does nothing if the storage is closed. */
  cancelReceive(group: number): void;
  /**
   * Replaces the group's state with the fully received snapshot that ends with the entry (index, term). If the log
   * contains that entry, the later entries are kept; otherwise the log becomes empty. The current term and vote are
   * unchanged. A crash leaves either the old state or the new one.
   *
   * The response is empty, and arrives once the installation is durable. Until then the caller must not append or apply
   * entries, and reads fail with `ERAFT_OVERLOADED`.
   *
   * `ERAFT_SNAPSHOT_LOST` (no such snapshot is complete), `ERAFT_BAD_REQUEST` (it is older than the applied state),
   * `ERAFT_DATA_DAMAGED` and `ERAFT_DISK_FULL` leave the old state. Any other error stops the storage engine, and the
   * next start finds either state.
   *
   * @param conf - The encoded Raft membership to save as of `index`. Default: the one in the snapshot.
   */
  install(group: number, index: number, term: number, tag: number, conf?: Uint8Array): void;
}

/**
 * The persistent state for rollback detection: noticing that a node's data directory was replaced by an older copy,
 * which may lack votes or entries that the node has acknowledged.
 *
 * A directory stores its own incarnations, and those that it has seen of its peers. If a peer remembers an incarnation
 * that this directory lacks, the directory was rolled back. No method blocks on disk I/O.
 */
export interface IncarnationStore {
  /** The unique id of the current incarnation, as 16 hex digits. */
  readonly current: string;
  /** True if the last process that opened the data directory did not close it. Always false on an in-memory disk. */
  readonly followsCrash?: boolean;
  /** Returns whether `incarnation` is one of this data directory's. */
  has(incarnation: string): boolean;
  /**
   * Returns the saved *membership record*: this node's list of its peers and of the last incarnation that it has seen
   * of each, as opaque bytes. It is not the Raft configuration. Empty if none was ever saved.
   */
  membershipRecord(): Uint8Array;
  /** Replaces the membership record. The write is asynchronous, and is retried until it succeeds. */
  setMembershipRecord(record: Uint8Array): void;
  /**
   * Durably records that the directory was rolled back. The storage engine then fails with `ERAFT_LOG_LOST`, and so does
   * every later start.
   *
   * @throws {@link EraftError} (rejects) `ERAFT_IO` or `ERAFT_DISK_FULL`, in which case the call must be repeated.
   */
  recordRollback(reason: string): Promise<void>;
}

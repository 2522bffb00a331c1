/**
 * A node's own copy of the user table, in disk space that is set aside for it. No method blocks on disk I/O. The table
 * is opaque to the storage engine.
 */
export interface UsersFile {
  /** Returns the durable table, or null if none was ever saved. It is empty if the file was damaged. */
  savedUsers(): Uint8Array | null;
  /** Returns the revision of the durable table, or null if none was ever saved. */
  savedUsersRevision(): number | null;
  /**
   * Replaces the table in the background. The write is retried until it succeeds, and `StorageOptions.onProgress` is
   * called afterwards.
   */
  saveUsers(revision: number, table: Uint8Array): void;
}

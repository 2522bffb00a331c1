import type { ByteStream } from './backup-source.js';

/**
 * A restore point that is pinned on the shards' nodes, so that backups can be read from it. Several captures may be
 * open at once. Each keeps overwritten data on disk until it is released.
 */
export interface Capture {
  /** The state has every write that was acknowledged before this Unix time. */
  readonly startedAtMs: number;
  /** The state has no write that began after this Unix time. */
  readonly timeMs: number;
  /** Identifies the restore point, for `streamChanges` of a later capture on any node. About 100 bytes per shard. */
  readonly positions: string;
  streamFull(): ByteStream;
  /**
   * Streams the incremental backup from an earlier restore point to this one.
   *
   * @throws EraftError (rejects, possibly after some bytes) ERAFT_HISTORY_LOST if a shard no longer has the changes.
   */
  streamChanges(sincePositions: string): ByteStream;
  /** Must be called once the streams have ended. Further calls do nothing. */
  release(): void;
}

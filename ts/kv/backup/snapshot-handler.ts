import { EraftError } from '../../base/errors.js';
import type { Callback, SnapshotFiles, SnapshotInfo } from '../../multiraft/snapshot/files.js';
import { META_GROUP } from '../../proto/frame.js';

/** The part of `MultiRaft` that the handler uses. */
export interface SnapshotProvider {
  /** Returns undefined if the group has no replica on this node. */
  snapshotsOf(group: number): { readonly files: SnapshotFiles } | undefined;
  find(group: number): { readonly isDiverged: boolean } | undefined;
  compact(): Promise<SnapshotInfo>;
}

/** Creates and streams Raft snapshots for backups and compaction requests. */
export class SnapshotHandler {
  readonly #provider: SnapshotProvider;

  constructor(provider: SnapshotProvider) {
    this.#provider = provider;
  }

  /**
   * Takes a snapshot of each replica on this node, and compacts its log except for the most recent entries. Returns the
   * snapshot info of the meta group (the Raft group with the cluster's metadata), with `bytes` set to the total size of
   * all snapshots.
   */
  compact(): Promise<SnapshotInfo> {
    return this.#provider.compact();
  }

  /**
   * Streams a snapshot of the group's locally applied state. Chunks are read from the store on demand and are not
   * buffered, so the first one arrives quickly for a store of any size. A caller that stops early must call the
   * generator's `return`, as `for await` does.
   *
   * @param snapshotId - If given, the cross-shard snapshot (a pinned point-in-time view of several shards) to read
   *   from. It is opened through the meta group, the metadata group that every node has, so this works even after
   *   `group` has left this node.
   * @param content - What to read; see proto/backup-content.ts.
   * @throws EraftError ERAFT_NOT_LEADER if the group has no local replica, ERAFT_OVERLOADED if too many snapshots are
   *   being read, ERAFT_BAD_REQUEST if no entry has been applied, ERAFT_IO, ERAFT_CLOSED
   */
  async *streamSnapshot(
    group: number,
    snapshotId: number | undefined,
    content: Uint8Array,
  ): AsyncGenerator<Uint8Array, void, undefined> {
    const files = this.#provider.snapshotsOf(snapshotId === undefined ? group : META_GROUP)?.files;
    if (files === undefined) throw new EraftError('ERAFT_NOT_LEADER', `group ${group} has no replica on this node`);
    const streamId = await fromCallback<number>((done) =>
      files.openStream(done, { snapshotId, group, content }),
    );
    try {
      for (;;) {
        const bytes = await fromCallback<Uint8Array>((done) => files.readStream(streamId, done));
        if (this.#provider.find(group)?.isDiverged)
          throw new EraftError(
            'ERAFT_SNAPSHOT_LOST',
            `the replica of shard ${group} that this backup was reading has diverged. Start a new backup`,
          );
        if (bytes.length === 0) return;
        yield bytes;
      }
    } finally {
      files.closeStream(streamId);
    }
  }
}

function fromCallback<T>(start: (done: Callback<T>) => void): Promise<T> {
  return new Promise((resolve, reject) => {
    start((error, value) => (value === null ? reject(error) : resolve(value)));
  });
}

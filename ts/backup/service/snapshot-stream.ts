import { EraftError } from '../../base/errors.js';
import type { SnapshotProvider } from '../../kv/features.js';
import type { Callback } from '../../multiraft/snapshot/streams.js';
import { META_GROUP } from '../../proto/frame.js';

/**
 * Streams a snapshot of the group's locally applied state. Chunks are read from the store on demand and are not
 * buffered, so the first one arrives quickly for a store of any size. A caller that stops early must call the
 * generator's `return`, as `for await` does.
 *
 * @param snapshotId - The cross-shard snapshot to read from instead. It is opened through the meta group, so this works
 *   even after `group` has left this node.
 * @param content - What to read; see ts/backup/proto/content.ts.
 * @throws EraftError ERAFT_NOT_LEADER if the group has no local replica, ERAFT_OVERLOADED if too many snapshots are
 *   being read, ERAFT_BAD_REQUEST if no entry has been applied, ERAFT_IO, ERAFT_CLOSED
 */
export async function* streamSnapshot(
  provider: SnapshotProvider,
  group: number,
  snapshotId: number | undefined,
  content: Uint8Array,
): AsyncGenerator<Uint8Array, void, undefined> {
  const streams = provider.snapshotsOf(snapshotId === undefined ? group : META_GROUP)?.streams;
  if (streams === undefined) throw new EraftError('ERAFT_NOT_LEADER', `group ${group} has no replica on this node`);
  // The store may be discarded at any time, and the engine's error would then hide the cause.
  const explain = (error: unknown): never => {
    throw provider.find(group)?.isQuarantined ? quarantineError(group) : error;
  };
  const request = { snapshotId, group, content };
  const streamId = await fromCallback<number>((done) => streams.openBackup(done, request)).catch(explain);
  try {
    for (;;) {
      const bytes = await fromCallback<Uint8Array>((done) => streams.read(streamId, done)).catch(explain);
      if (provider.find(group)?.isQuarantined) throw quarantineError(group);
      if (bytes.length === 0) return;
      yield bytes;
    }
  } finally {
    streams.close(streamId);
  }
}

function quarantineError(group: number): EraftError {
  return new EraftError(
    'ERAFT_SNAPSHOT_LOST',
    `the replica of shard ${group} that this backup was reading is damaged or has diverged. Start a new backup`,
  );
}

function fromCallback<T>(start: (done: Callback<T>) => void): Promise<T> {
  return new Promise((resolve, reject) => {
    start((error, value) => (value === null ? reject(error) : resolve(value)));
  });
}

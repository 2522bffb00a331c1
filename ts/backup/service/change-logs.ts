// Incremental backups are read from the shards' change logs. A shard records its changes only for a limited time after
// a `retainChanges` command, so that command must be repeated.
import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import type { InternalClient } from '../../kv/internal-client.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import { ChangeReader, encodeChangeRequest } from '../../proto/change-frames.js';
import { COMMAND, encodeSingleCommand, SMALLEST_KEY } from '../../proto/command-batch.js';
import { FRAME, writeFrameHeader } from '../../proto/frame.js';
import type { GroupPosition } from '../proto/content.js';

const RENEW_INTERVAL_MS = LIMITS.changeLogRetentionMs / 10;
const REQUEST_TIMEOUT_MS = 1_000;
const NO_KEY = new Uint8Array(0);
/** A request that selects no kind of change returns only the end of the change log. */
const END_REQUEST = {
  first: NO_KEY,
  end: NO_KEY,
  kinds: 0,
  pageBytes: 1,
  keysOnly: true,
  longPoll: false,
};

/** Keeps the change logs of all shards recording for incremental backups, and measures their growth. */
export class ChangeLogs {
  readonly #cluster: ClusterView;
  readonly #client: InternalClient;
  readonly #clock: Clock;
  readonly #renewedAtByGroup = new Map<number, number>();

  constructor(cluster: ClusterView, client: InternalClient, clock: Clock) {
    this.#cluster = cluster;
    this.#client = client;
    this.#clock = clock;
  }

  /** Extends the recording of each shard for which that is due. A shard that fails is tried again in the next call. */
  async keepRecording(): Promise<void> {
    const now = this.#clock.now();
    const renewals = this.#cluster.shardMap.map.shards.map(async ({ group, start }) => {
      if (now - (this.#renewedAtByGroup.get(group) ?? -Infinity) < RENEW_INTERVAL_MS) return;
      const frame = encodeSingleCommand(group, COMMAND.retainChanges, start.length > 0 ? start : SMALLEST_KEY);
      writeFrameHeader(frame, /* offset */ 0, FRAME.write, group, /* requestId */ 0, REQUEST_TIMEOUT_MS);
      await this.#client.request(frame, FRAME.writeReply, () => this.#renewedAtByGroup.set(group, now));
    });
    await Promise.allSettled(renewals);
  }

  /** Makes the next `keepRecording` renew this shard, even if it is not due. */
  onNotRecording(group: number): void {
    this.#renewedAtByGroup.delete(group);
  }

  /**
   * Returns the most bytes that one shard's change log has gained after `since`. An unresponsive shard counts as zero,
   * and one that has lost changes as `LIMITS.changeLogBytesMax`.
   */
  async largestGrowthSince(since: readonly GroupPosition[]): Promise<number> {
    const positions = new Map(since.map(({ group, changeLog }) => [group, changeLog]));
    const { shards } = this.#cluster.shardMap.map;
    const sizes = await Promise.all(shards.map(({ group }) => this.#bytesAfter(group, positions.get(group) ?? 0)));
    return sizes.reduce((a, b) => Math.max(a, b), 0);
  }

  #bytesAfter(group: number, position: number): Promise<number> {
    const frame = encodeChangeRequest({ ...END_REQUEST, group, position });
    writeFrameHeader(frame, /* offset */ 0, FRAME.watch, group, /* requestId */ 0, REQUEST_TIMEOUT_MS);
    return this.#client
      .request(frame, FRAME.changes, (body) => new ChangeReader(body).endPosition - position)
      .catch((error) => (EraftError.is(error) && error.code === 'ERAFT_HISTORY_LOST' ? LIMITS.changeLogBytesMax : 0));
  }
}

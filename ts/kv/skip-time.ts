// Moves a standalone node's log time forward, for the tests of applications. The monotonic clock does not move, so no
// request reaches its deadline.
import type { Clock } from '../base/clock.js';
import { FRAME } from '../proto/frame.js';
import type { InternalClient } from './internal-client.js';
import type { NodeDeps } from './node-deps.js';
import type { LocalShard } from './shard.js';
import { retainChangesFrame } from './watch/change-feed.js';

interface SkipTimeDeps extends NodeDeps<'stateMachine'> {
  readonly shards: ReadonlyMap<number, LocalShard>;
  readonly client: InternalClient;
  readonly clock: Clock;
}

/**
 * Resolves when every shard has committed an entry with the new time. The entry holds a `retainChanges` command,
 * because the skip may make the recording of changes lapse. No other write may come first: an unrecorded change would
 * end all watches.
 *
 * @param advanceWallClock - Called at the moment of the skip. Otherwise the skip would also count as downtime.
 */
export async function skipTime(deps: SkipTimeDeps, ms: number, advanceWallClock: () => void): Promise<void> {
  const { shards, client, clock, stateMachine } = deps;
  while ([...shards.values()].some(({ replica }) => replica.hasProposals && !replica.isStopped))
    await new Promise<void>((resolve) => clock.endOfTurn(resolve));
  advanceWallClock();
  const writes = [...shards].map(async ([group, { replica, expiry }]) => {
    replica.skipLogTime(ms);
    const range = stateMachine.keyRange(group);
    if (range === null || range.system) return;
    await client.request(retainChangesFrame(group, range.start), FRAME.writeReply, () => expiry.onLogTimeSkipped());
  });
  await Promise.all(writes);
}

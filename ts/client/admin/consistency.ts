// Consistency checks and rebuilds. Each runs on the leader of one shard, which the client polls until it has finished.
import { EraftError } from '../../base/errors.js';
import {
  type ConsistencyRequest,
  decodeConsistencyReply,
  encodeConsistencyRequest,
  type ShardCheck,
} from '../../proto/consistency.js';
import { FRAME, META_GROUP } from '../../proto/frame.js';
import { decodeShardMap, encodeShardsRequest } from '../../proto/shard-map.js';
import type { CallOptions } from '../key-value.js';
import type { AdminCall, AdminRequests } from './requests.js';

/** Bounds of the interval at which the progress is polled. */
const POLL_MS_MIN = 5;
const POLL_MS_MAX = 500;
const POLL_GROWTH_FACTOR = 1.5;

/** The result of {@link Cluster.rebuild}. */
export interface Rebuild {
  /** The check of the shard that followed the rebuild. */
  readonly check: ShardCheck;
  /**
   * The file that holds the replica's old data, relative to the data directory of its node. `undefined` if the replica
   * had not diverged, and was left as it is.
   */
  readonly archive: string | undefined;
}

/**
 * Checks one shard, or the meta group and all shards, one after another. An unavailable shard is reported as
 * incomplete, so that it does not hide the results of the others.
 */
export async function checkShards(
  requests: AdminRequests,
  shard: number | undefined,
  options: CallOptions | undefined,
): Promise<readonly ShardCheck[]> {
  const call = requests.begin(options);
  const checks = new Map<number, ShardCheck>();
  for (;;) {
    // The shards are listed again after each round, because they may have split in the meantime.
    const groups = await listGroups(call);
    if (shard !== undefined) assertExists(groups, shard);
    const unchecked = (shard === undefined ? groups : [shard]).filter((group) => !checks.has(group));
    if (unchecked.length === 0) return [...checks.values()];
    for (const group of unchecked) checks.set(group, await checkShard(call, group, requests.randomJobId()));
  }
}

async function checkShard(call: AdminCall, shard: number, id: number): Promise<ShardCheck> {
  try {
    return (await pollUntilDone(call, shard, { type: 'check', id })).check;
  } catch (error) {
    if (call.isPastDeadline() || !EraftError.is(error)) throw error;
    if (error.code !== 'ERAFT_UNAVAILABLE' && error.code !== 'ERAFT_READ_TIMEOUT') throw error;
    return { shard, outcome: 'incomplete', diverged: [], replicas: [], problem: error.message };
  }
}

export async function rebuildReplica(
  requests: AdminRequests,
  { shard, node, from }: { readonly shard: number; readonly node: number; readonly from: number | undefined },
  options: CallOptions | undefined,
): Promise<Rebuild> {
  const call = requests.begin(options);
  assertExists(await listGroups(call), shard);
  return await pollUntilDone(call, shard, { type: 'rebuild', id: requests.randomJobId(), node, from });
}

/** Repeats `request`, whose id identifies the job, until the reply has a result. A check yields no `archive`. */
async function pollUntilDone({ send, sleep }: AdminCall, group: number, request: ConsistencyRequest): Promise<Rebuild> {
  const description = `the ${request.type} of shard ${group}`;
  let archive: string | undefined;
  for (let waitMs = POLL_MS_MIN; ; waitMs = Math.min(POLL_GROWTH_FACTOR * waitMs, POLL_MS_MAX)) {
    const frame = encodeConsistencyRequest(request, group);
    const reply = await send(
      description,
      FRAME.consistency,
      FRAME.consistencyReply,
      frame,
      decodeConsistencyReply,
      group,
    );
    // A new leader starts the request again. The first archive is the one that is certain to hold the old data.
    archive ??= reply.archive;
    if (reply.check !== undefined) return { check: reply.check, archive };
    await sleep(waitMs);
  }
}

/** Returns the meta group and all shards. The node's shard map is used, because it needs no leader. */
async function listGroups({ send }: AdminCall): Promise<readonly number[]> {
  const frame = encodeShardsRequest(/* requestId */ 0, /* deadlineMs */ 0);
  const { shards } = await send('the request to list shards', FRAME.shards, FRAME.shardMap, frame, decodeShardMap);
  return [...new Set([META_GROUP, ...shards.map(({ group }) => group)])];
}

function assertExists(groups: readonly number[], shard: number): void {
  if (!groups.includes(shard)) throw new EraftError('ERAFT_BAD_REQUEST', `shard ${shard} does not exist`);
}

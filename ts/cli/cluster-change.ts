// Waits for a change of the cluster that may take a long time, such as moving a shard, and shows its progress.
import { EraftError, reworded } from '../base/errors.js';
import type { ShardLayout } from '../client/admin/cluster.js';
import type { Client } from '../client/client.js';
import { type ClientFlags, withClient } from './commands/client-options.js';
import { ADVICE } from './error-advice.js';
import { type Io, write } from './io.js';
import { withStatusLine } from './progress.js';

/**
 * The default timeout of a cluster change. It is long because a node must receive all data of a shard before the shard
 * can move to it.
 */
export const CLUSTER_CHANGE_TIMEOUT_MS = 60_000;

const WAITING_NOTICE_AFTER_MS = 3_000;
const WAITING_NOTICE =
  'eraft: still waiting. Ctrl-C stops waiting, but a change that has started may still complete: see eraft status\n';
const TIMEOUT_ADVICE = 'run eraft status to check the progress, or repeat the command: completed steps are kept';

/**
 * Connects and runs `change`. Unless the user set a timeout, it retries after a timeout for as long as shards are still
 * moving and the cluster does not refuse the request.
 */
export function runClusterChange<R>(
  flags: ClientFlags,
  io: Io,
  change: (client: Client) => Promise<R>,
  timeoutMs: number,
): Promise<R> {
  const retryWhileMoving = (flags.timeoutMs ?? io.environment.ERAFT_TIMEOUT_MS) === undefined;
  const runWithRetries = async (client: Client): Promise<R> => {
    for (;;) {
      try {
        return await change(client);
      } catch (error) {
        if (!EraftError.is(error) || error.code !== 'ERAFT_TIMEOUT') throw error;
        // The change does not wait for a move if its last attempt was refused, for example for lack of a quorum.
        const { cause } = error;
        if (EraftError.is(cause) && (cause.code === 'ERAFT_UNAVAILABLE' || cause.code === 'ERAFT_OVERLOADED'))
          throw reworded(error, { advice: ADVICE[cause.code] });
        if (retryWhileMoving && (await isAnyShardMoving(client))) continue;
        throw reworded(error, { advice: TIMEOUT_ADVICE });
      }
    }
  };
  return withClient(flags, io, (client) => withProgress(client, io, runWithRetries(client)), timeoutMs);
}

/** An error of this request must not replace that of the change, whose outcome is unknown. */
function isAnyShardMoving(client: Client): Promise<boolean> {
  return client.cluster.shards().then(
    (layout) => describeMoves(layout).length > 0,
    () => false,
  );
}

/** On a terminal, shows the moving shards on a live line. Otherwise prints one notice that it is still waiting. */
async function withProgress<R>(client: Client, io: Io, work: Promise<R>): Promise<R> {
  const { stderr } = io;
  let line = 'waiting for the cluster';
  let isPolling = false;
  const poll = async (): Promise<void> => {
    isPolling = true;
    line = await client.cluster.shards().then(describeProgress, () => 'waiting for a leader');
    isPolling = false;
  };
  const describe = (): string => {
    if (!isPolling) void poll();
    return line;
  };
  if (stderr.isTTY === true) return await withStatusLine(io, describe, work);
  const timer = setTimeout(() => void write(stderr, WAITING_NOTICE), WAITING_NOTICE_AFTER_MS);
  return await work.finally(() => clearTimeout(timer));
}

/** A shard is moving while it has learners: they are its new replicas, which are still receiving the data. */
function describeMoves({ shards }: ShardLayout): readonly string[] {
  const moving = shards.filter(({ learners }) => learners.length > 0);
  return moving.map(({ id, learners }) => `shard ${id} to node ${learners.join(', ')}`);
}

function describeProgress(layout: ShardLayout): string {
  const moves = describeMoves(layout);
  return moves.length === 0 ? 'waiting for the cluster' : `moving ${moves.join('; ')}`;
}

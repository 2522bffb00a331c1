// Two shards on disjoint sets of nodes, so that each step of a cross-shard transaction is a network message that a test
// can delay.
import type { KvNodeOptions } from '../../../../ts/kv/kv-node.js';
import { WRITE_FRAME_HEADERS_OFFSET } from '../../../../ts/proto/command-batch.js';
import { FRAME } from '../../../../ts/proto/frame.js';
import { PEER_PREFIX_BYTES } from '../../../../ts/proto/peer-frames.js';
import { isRaftFrame } from '../../../../ts/transport/memory-network.js';
import { ShardedHarness } from '../../simulated/sharded-harness.js';

/** The shard that has the keys below '5': one of its keys, and its nodes. `COORDINATOR` has the remaining keys. */
export const PARTICIPANT = { key: '1', nodes: [1, 2, 3] };
export const COORDINATOR = { key: '7', nodes: [4, 5, 6] };

/**
 * A node forwards a client frame to a shard's leader inside a node-to-node frame. This is its offset there: after the
 * fixed prefix and a 40-byte forwarding header.
 */
const FORWARDED_FRAME_OFFSET = PEER_PREFIX_BYTES + 40;

/** Starts six nodes with the shards `PARTICIPANT` and `COORDINATOR`, and sets the keys 1, 3 and 7 to '0'. */
export async function openDisjointShards(seed: number, options: Partial<KvNodeOptions> = {}): Promise<ShardedHarness> {
  const harness = await ShardedHarness.open({ seed, nodes: 6, splits: '5', options });
  for (const { key, nodes } of [PARTICIPANT, COORDINATOR]) await moveShard(harness, key, nodes);
  for (const key of '137') await harness.runUntilDone(harness.textKv.put(key, '0'));
  // A first cross-shard transaction opens the client's session.
  await harness.runUntilDone(harness.textKv.transact([{ delete: '0' }, { delete: '9' }]));
  await waitForNoTransactions(harness);
  return harness;
}

type FrameMatcher = (from: number, frame: Uint8Array) => boolean;

/** Matches a write frame whose first command is of the given `kind`, such as `COMMAND.requestPrepare`. */
export const isTxnStep =
  (kind: number): FrameMatcher =>
  (_, frame) =>
    frame[0] === FRAME.write && frame[WRITE_FRAME_HEADERS_OFFSET] === kind;

export const isParticipantResponse: FrameMatcher = (from, frame) =>
  frame[0] === FRAME.writeReply && PARTICIPANT.nodes.includes(from);

/**
 * Delays the next `times` forwarded frames that match any of `matchers`. Each such frame is delivered once per element
 * of `delays`, after that many milliseconds: `[]` drops it, and `[10, 500]` duplicates it. Replaces the effect of any
 * earlier call. Returns a function that counts the matching frames sent so far.
 */
export function delayMessages(
  { sim }: ShardedHarness,
  matchers: readonly FrameMatcher[],
  delays: number[],
  times = 1,
): () => number {
  let count = 0;
  sim.hub.faultModel = (from, _to, frame) => {
    const isMatch =
      !isRaftFrame(frame) && matchers.some((matches) => matches(from, frame.subarray(FORWARDED_FRAME_OFFSET)));
    // All other frames arrive in order after 0.3 ms.
    return isMatch && count++ < times ? { delays, inOrder: false } : { delays: [0.3], inOrder: true };
  };
  return () => count;
}

export async function shardOf(harness: ShardedHarness, key: string): Promise<{ id: number; leader: number }> {
  const shard = (await harness.fetchShards()).shards.findLast(({ start }) => Buffer.from(start).toString() <= key);
  return { id: shard?.id ?? 0, leader: shard?.leader ?? 0 };
}

export async function moveShard(harness: ShardedHarness, key: string, nodes: number[]): Promise<void> {
  await harness.runUntilDone(harness.cluster.move((await shardOf(harness, key)).id, nodes, { force: true }));
  await harness.waitForStablePlacement();
}

/** Waits until no running node has any state of a cross-shard transaction, as participant or as coordinator. */
export async function waitForNoTransactions(harness: ShardedHarness): Promise<void> {
  const { shards } = await harness.fetchShards();
  await harness.runFor(200);
  const transactionLocks = () =>
    harness.sim.nodes.flatMap((node) =>
      node.running ? shards.flatMap(({ id: group }) => node.storage?.stateMachine.transactionLocks(group) ?? []) : [],
    );
  await harness.runUntil(() => transactionLocks().length === 0, 'all transactions to be resolved', 10_000);
}

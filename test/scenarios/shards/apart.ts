// Two shards on disjoint sets of nodes, so that each step of a cross-shard transaction is a network message that a test
// can delay.
import { WRITE_FRAME_HEADERS_OFFSET } from '../../../ts/proto/command-batch.js';
import { FRAME } from '../../../ts/proto/frame.js';
import { PEER_PREFIX_BYTES } from '../../../ts/proto/peer-frames.js';
import { isRaftFrame } from '../../../ts/transport/memory-network.js';
import { ShardedStore } from '../../support/simulated/sharded-store.js';

export const OWNER = { key: '1', nodes: [1, 2, 3] };
export const HOME = { key: '7', nodes: [4, 5, 6] };

const FORWARDED_AT = PEER_PREFIX_BYTES + 32;

export async function apart(seed: number): Promise<ShardedStore> {
  const store = await ShardedStore.open({ seed, nodes: 6, splits: '5' });
  for (const { key, nodes } of [OWNER, HOME]) await place(store, key, nodes);
  for (const key of '137') await store.wait(store.text.put(key, '0'));
  await store.wait(store.text.transact([{ delete: '0' }, { delete: '9' }])); // Opens the client's session.
  await noLoans(store);
  return store;
}

type Message = (from: number, frame: Uint8Array) => boolean;

export const step =
  (kind: number): Message =>
  (_, frame) =>
    frame[0] === FRAME.write && frame[WRITE_FRAME_HEADERS_OFFSET] === kind;

export const ANSWER_OF_OWNER: Message = (from, frame) => frame[0] === FRAME.writeReply && OWNER.nodes.includes(from);

/**
 * Delays the next `times` forwarded frames that match any of `matchers`. One copy of each arrives per element of
 * `delays`, after that many milliseconds. Returns a function that counts the matching frames sent so far.
 */
export function holdUp({ sim }: ShardedStore, messages: readonly Message[], delays: number[], times = 1): () => number {
  let count = 0;
  sim.hub.faultModel = (from, _to, frame) => {
    const isMeant = !isRaftFrame(frame) && messages.some((is) => is(from, frame.subarray(FORWARDED_AT)));
    return isMeant && count++ < times ? { delays, inOrder: false } : { delays: [0.3], inOrder: true };
  };
  return () => count;
}

export async function shardOf(store: ShardedStore, key: string): Promise<{ id: number; leader: number }> {
  const shard = (await store.query()).shards.findLast(({ start }) => Buffer.from(start).toString() <= key);
  return { id: shard?.id ?? 0, leader: shard?.leader ?? 0 };
}

export async function place(store: ShardedStore, key: string, nodes: number[]): Promise<void> {
  await store.wait(store.cluster.move((await shardOf(store, key)).id, nodes));
  await store.settled();
}

/** Waits until no running node has any transaction locks or records. */
export async function noLoans(store: ShardedStore): Promise<void> {
  const { shards } = await store.query();
  await store.pass(200);
  const loans = () =>
    store.sim.replicas.flatMap((replica) =>
      replica.running ? shards.flatMap(({ id: group }) => replica.storage?.stateMachine.transactionLocks(group) ?? []) : [],
    );
  await store.until(() => loans().length === 0, 'all transactions to be resolved', 10_000);
}

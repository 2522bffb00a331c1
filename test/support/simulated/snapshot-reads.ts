// Helpers for the cross-shard snapshot scenarios: three shards with known leaders, and hooks that count or delay the
// steps of a snapshot.
import assert from 'node:assert/strict';
import { buffer } from 'node:stream/consumers';
import type { ScanOptions } from '../../../ts/client/key-value.js';
import { KeyValueClient } from '../../../ts/client/linked-key-value.js';
import { type FrameService, LocalTransport } from '../../../ts/client/local-link.js';
import type { SnapshotStep } from '../../../ts/proto/cut-frames.js';
import { ProcessClock } from '../../../ts/simulation/virtual-clock.js';
import { entriesOf } from '../../simulation/backup-file.js';
import type { Store } from '../../simulation/workload.js';
import { PATIENCE_MS, type ShardedOptions, ShardedStore } from './sharded-store.js';

/**
 * One key per shard of `openThreeShards`. Node `n` leads the shard of key `n`, and each key starts with the value '0'.
 */
export const THREE = ['1', '2', '3'];

export async function threeShards(seed: number, more: Partial<ShardedOptions> = {}): Promise<ShardedStore> {
  const store = await ShardedStore.open({ seed, nodes: 3, splits: '23', ...more });
  for (const [i, { id: shard }] of (await store.query()).shards.entries()) {
    await store.wait(store.cluster.move(shard, [1, 2, 3]));
    await store.wait(store.cluster.lead(i + 1, { shard }));
    await store.wait(store.text.put(`${i + 1}`, '0'));
  }
  return store;
}

/**
 * Returns an in-process client of the node.
 *
 * @param service - Receives the client's frames. Pass a wrapper to intercept them.
 */
export function at(store: ShardedStore, node: number, service: FrameService = store.sim.node(node).service): Store {
  const { time, random } = store.sim;
  const clock = new ProcessClock(time);
  const link = new LocalTransport(service);
  return new KeyValueClient({ transport: link, clock, keepAliveClock: clock, random, timeoutMs: PATIENCE_MS }).as('utf8', 'utf8');
}

export async function scanned(kv: Store, o: ScanOptions = {}): Promise<string[]> {
  const values: string[] = [];
  for await (const { value } of kv.scan({ snapshot: true, ...o })) values.push(value);
  return values;
}

export async function many(kv: Store, keys = THREE): Promise<(string | undefined)[]> {
  return (await kv.getMany(keys)).map((entry) => entry?.value);
}

export async function backedUp({ client }: ShardedStore): Promise<string[]> {
  return [...entriesOf(await buffer(client.backup())).values()].map(({ value }) => value);
}

const isStep = (frame: Uint8Array, what: SnapshotStep['type']): boolean => Buffer.from(frame).includes(`"what":"${what}"`);

/**
 * Starts counting the snapshot steps of this kind that nodes send to each other. Returns a function that reads the
 * count.
 */
export function countSteps({ sim }: ShardedStore, what: SnapshotStep['type']): () => number {
  let count = 0;
  sim.hub.onSend = (_from, _to, frame) => {
    if (isStep(frame, what)) count++;
  };
  return () => count;
}

/**
 * Delays the next snapshot step of this kind to `nodeId` by `ms`. Resolves when the other nodes have completed that
 * step.
 */
export async function delayStep(store: ShardedStore, what: SnapshotStep['type'], node: number, ms: number): Promise<void> {
  const { hub } = store.sim;
  hub.faultModel = (_from, to, frame) => {
    if (to !== node || !isStep(frame, what)) return { delays: [0.2], inOrder: true };
    hub.faultModel = null;
    return { delays: [ms], inOrder: false };
  };
  await store.until(() => hub.faultModel === null, `the snapshot step ${what}`, 5_000);
  await store.pass(20);
}

export function views({ sim }: ShardedStore, nodes = sim.ids): number {
  return nodes.reduce((sum, id) => sum + (sim.node(id).metrics().storage?.storeViews ?? 0), 0);
}

/** Calls `action` in a loop. Returns a function that stops the loop and resolves with the number of calls. */
export function repeat(store: ShardedStore, step: () => Promise<unknown>): () => Promise<number> {
  let [isOn, count] = [true, 0];
  const done = (async () => {
    for (; isOn; count++) await step();
    return count;
  })();
  return () => {
    isOn = false;
    return store.wait(done);
  };
}

/** Increments each of `SHARD_KEYS` once, in order. */
export async function climb(kv: Store): Promise<void> {
  for (const key of THREE) await kv.increment(key);
}

/** Asserts that `values` is a state that repeated calls of `incrementInOrder` pass through. */
export function checkStairs(values: readonly (string | undefined)[]): void {
  const [a = -1, b = 0, c = 0] = values.map(Number);
  assert.ok(a >= b && b >= c && c >= a - 1, `the keys never had the values ${values} at the same time`);
}

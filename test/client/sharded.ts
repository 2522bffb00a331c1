// Helpers for client tests with several shards.
import type { KeyValue } from '../../ts/client/key-value.js';
import { FRAME, readFrameHeader } from '../../ts/proto/frame.js';
import { FakeCluster } from '../support/client/fake-cluster.js';
import { type Bench, benchOf, type Watched, watch } from './fake-link.js';

export interface Sharded extends Bench<FakeCluster> {
  readonly text: KeyValue<string, string>;
}

/** Writes `keys`, and then splits the fake cluster at `splitKeys`. The client's shard map still has a single shard. */
export async function sharded(entries: readonly string[], ...splits: string[]): Promise<Sharded> {
  const b = benchOf(new FakeCluster());
  for (const key of entries) void b.kv.put(key, `v${key}`);
  await b.clock.settle();
  if (splits.length > 0) b.model.split(...splits);
  b.link.sent.length = 0;
  b.model.applied.length = 0;
  return { ...b, text: b.kv.as('utf8', 'utf8') };
}

/**
 * Advances virtual time in small steps until `promise` settles. One large step would not be enough, because the clock
 * does not wait for the promise callbacks that send the next request.
 */
export async function settled<T>({ clock }: Sharded, promise: Promise<T>): Promise<Watched<T>> {
  const call = watch(promise);
  for (let i = 0; i < 10_000 && call.state === 'pending'; i++) await clock.pass(1);
  return call;
}

/** Collects all items of a scan. */
export async function collected<T>(b: Sharded, items: AsyncIterable<T>): Promise<Watched<T[]>> {
  const all = async (): Promise<T[]> => {
    const found: T[] = [];
    for await (const item of items) found.push(item);
    return found;
  };
  return await settled(b, all());
}

/** Returns the target group of each sent frame of the given kind. */
export function groupsAsked({ link }: Sharded, kind: keyof typeof FRAME): number[] {
  return link.sent
    .map((frame) => readFrameHeader(frame))
    .flatMap((head) => (head.kind === FRAME[kind] ? [head.group] : []));
}

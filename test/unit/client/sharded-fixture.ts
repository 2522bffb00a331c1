// Helpers for client tests against a fake cluster with several shards.
import type { KeyValue } from '../../../ts/client/key-value.js';
import { FRAME, readFrameHeader } from '../../../ts/proto/frame.js';
import { FakeCluster } from '../../support/client/fake-cluster.js';
import { createFixtureFor, type Fixture, type Tracked, track } from './fake-transport.js';

/** A client (`kv`) that is connected to a fake cluster (`model`) through a fake `transport`, in virtual time. */
export interface ShardedFixture extends Fixture<FakeCluster> {
  /** The same client, with keys and values as strings. */
  readonly text: KeyValue<string, string>;
}

/**
 * Writes `keys`, each with the value `v<key>`, and then splits the fake cluster at `splitKeys`. The client's shard map
 * still has a single shard. The lists of sent frames and applied commands start empty.
 */
export async function createShardedFixture(keys: readonly string[], ...splitKeys: string[]): Promise<ShardedFixture> {
  const fixture = createFixtureFor(new FakeCluster(), { waitsInQueue: true });
  for (const key of keys) void fixture.kv.put(key, `v${key}`);
  await fixture.clock.runUntilIdle();
  if (splitKeys.length > 0) fixture.model.split(...splitKeys);
  fixture.transport.sent.length = 0;
  fixture.model.applied.length = 0;
  return { ...fixture, text: fixture.kv.as('utf8', 'utf8') };
}

/**
 * Advances virtual time in small steps until `promise` settles, for 10 s at most, and returns its state with its value
 * or error. One large step would not be enough, because the clock does not wait for the promise callbacks that send the
 * next request.
 */
export async function runUntilSettled<T>({ clock }: ShardedFixture, promise: Promise<T>): Promise<Tracked<T>> {
  const call = track(promise);
  for (let i = 0; i < 10_000 && call.state === 'pending'; i++) await clock.advance(1);
  return call;
}

/** Collects all items of a scan. */
export async function collectAll<T>(fixture: ShardedFixture, items: AsyncIterable<T>): Promise<Tracked<T[]>> {
  const all = async (): Promise<T[]> => {
    const results: T[] = [];
    for await (const item of items) results.push(item);
    return results;
  };
  return await runUntilSettled(fixture, all());
}

/** Returns the target group of each sent frame of the given kind. */
export function groupsSentTo({ transport }: ShardedFixture, kind: keyof typeof FRAME): number[] {
  return transport.sent
    .map((frame) => readFrameHeader(frame))
    .flatMap((header) => (header.kind === FRAME[kind] ? [header.group] : []));
}

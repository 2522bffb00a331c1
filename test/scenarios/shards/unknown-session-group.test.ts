// Tests Idempotency-Keys whose session is in a Raft group that the cluster does not have, as after a restore.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { INITIAL_SHARD_MAP } from '../../../ts/proto/shard-map.js';
import { IdempotentWriter, parseIdempotencyKey } from '../../../ts/server/http/idempotent-writer.js';
import { ProcessClock } from '../../../ts/simulation/virtual-clock.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

const TIMEOUT_MS = 60_000;
const WRITE = { operations: [{ increment: 'k', by: 1 }], when: [] };
const SESSION = { id: 5, secret: Buffer.alloc(8, 1) };

// The first split creates groups 2 and 3, so group 4 is the first that neither store has.
for (const [store, splits] of Object.entries({ 'an unsplit store': '', 'a split store': '5' })) {
  test(`a session of a group that ${store} never had expires without waiting for the timeout`, async () => {
    await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits });
    const { time, random } = harness.sim;
    const writer = new IdempotentWriter(harness.sim.kvNode(1).service, random, new ProcessClock(time));
    const startedAt = time.now();
    const writing = writer.write({ group: 4, session: SESSION, sequence: 1 }, WRITE, TIMEOUT_MS);
    await harness.runUntilDone(assert.rejects(writing, { code: 'ERAFT_SESSION_EXPIRED' }));
    assert.ok(time.now() - startedAt < TIMEOUT_MS / 10);
  });
}

test('a session of the newest group works on a node whose shard map lacks that group', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '5' });
  const { time, random } = harness.sim;
  const { service } = harness.sim.kvNode(1);
  const clock = new ProcessClock(time);
  const session = await harness.runUntilDone(
    new IdempotentWriter(service, random, clock).register(Buffer.from('k'), TIMEOUT_MS),
  );
  const key = parseIdempotencyKey(`${session}-1`);
  assert.equal(key?.group, 3);
  const withOutdatedMap = { shardMap: INITIAL_SHARD_MAP, handle: service.handle.bind(service) };
  const result = await harness.runUntilDone(
    new IdempotentWriter(withOutdatedMap, random, clock).write(key, WRITE, TIMEOUT_MS),
  );
  assert.equal(result.ok && result.value, 1);
});

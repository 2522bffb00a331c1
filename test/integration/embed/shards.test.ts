// Tests the shard administration API of an embedded store.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError, Store } from '../../../ts/index.js';
import { withTempDir } from '../../support/directories.js';
import { freePort } from '../../support/ports.js';
import { StoreCluster } from './store-cluster.js';

test('a standalone store can be split, and reports the key range of each shard', { timeout: 60_000 }, () =>
  withTempDir(async (dir) => {
    await using store = await Store.open({ dir, labels: { machine: 'm1', zone: 'a' } });
    const { cluster } = store;
    const beforeSplit = await cluster.shards();
    assert.deepEqual(
      beforeSplit.shards.map(({ start, end, nodes }) => [start.length, end, nodes]),
      [[0, undefined, [1]]],
    );
    // The replica count cannot be set before the first split.
    await assert.rejects(cluster.setReplicas(1), { code: 'ERAFT_BAD_REQUEST' });
    // Each change of the shard layout gets a `number`, by which `shards({ at })` can look that layout up.
    const { number, shards } = await cluster.split('m');
    assert.deepEqual(
      shards.map(({ start, end }) => [Buffer.from(start).toString(), end && Buffer.from(end).toString()]),
      [
        ['', 'm'],
        ['m', undefined],
      ],
    );
    assert.deepEqual((await cluster.shards({ at: number })).number, number);
    const { shards: statusShards, shardCount, nodes } = await store.status();
    assert.deepEqual(
      statusShards?.map(({ start, end }) => [start, end]),
      [
        ['', 'm'],
        ['m', null],
      ],
    );
    assert.deepEqual([shardCount, nodes[0]?.shardReplicas], [2, 2]);
  }),
);

test('the shard API rejects invalid arguments before it sends a request', { timeout: 60_000 }, () =>
  withTempDir(async (dir) => {
    await using store = await Store.open({ dir });
    const { cluster } = store;
    await assert.rejects(cluster.split(''), { code: 'ERAFT_KEY_EMPTY' });
    await assert.rejects(cluster.split('k'.repeat(4_097)), { code: 'ERAFT_KEY_TOO_LARGE' });
    await assert.rejects(cluster.move(1, []), RangeError);
    await assert.rejects(cluster.move(1, ['2' as unknown as number]), TypeError);
    // The replica count must be odd.
    await assert.rejects(cluster.setReplicas(2), RangeError);
    await assert.rejects(cluster.shards({ at: 0 }), RangeError);
    // @ts-expect-error: the label is misspelled on purpose
    await assert.rejects(Store.open({ dir: `${dir}-2`, labels: { zones: 'a' } }), { code: 'ERAFT_CONFIG' });
  }),
);

test(
  'a shard change that times out, is aborted or is interrupted by close() has an unknown outcome',
  { timeout: 60_000 },
  () =>
    withTempDir(async (dir) => {
      const peers = { 1: `127.0.0.1:${await freePort()}`, 2: `127.0.0.1:${await freePort()}` };
      const store = await Store.open({ dir, id: 1, peers }); // Node 2 never starts, so no leader is elected.
      const codeAndOutcome = async (request: Promise<unknown>): Promise<unknown> => {
        const error = await request.catch((reason: unknown) => reason);
        return EraftError.is(error) ? [error.code, error.outcome] : error;
      };
      const { cluster } = store;
      const timedOut = codeAndOutcome(cluster.split('m', { timeoutMs: 50 }));
      const controller = new AbortController();
      const aborted = codeAndOutcome(cluster.split('m', { signal: controller.signal }));
      controller.abort();
      assert.deepEqual(await timedOut, ['ERAFT_TIMEOUT', 'unknown']);
      assert.deepEqual(await aborted, ['ERAFT_ABORTED', 'unknown']);
      assert.deepEqual(await codeAndOutcome(cluster.shards({ timeoutMs: 50 })), ['ERAFT_READ_TIMEOUT', undefined]);
      // `release` is another shard change: it clears the manual placement of shard 2.
      const closed = codeAndOutcome(cluster.release(2));
      await store.close({ timeoutMs: 1 });
      assert.deepEqual(await closed, ['ERAFT_CLOSED', 'unknown']);
    }),
);

test('during many rapid splits, every shard keeps its three replicas', { timeout: 120_000 }, () =>
  withTempDir(async (dir) => {
    const address = async (): Promise<string> => `127.0.0.1:${await freePort()}`;
    await using stores = new StoreCluster(dir, { 1: await address(), 2: await address(), 3: await address() });
    await stores.open(1, 2, 3);
    for (let key = 100; key < 200; key++) {
      const { shards } = await stores.store(1).cluster.split(`${key}`, { timeoutMs: 60_000 });
      assert.deepEqual(
        shards.filter(({ nodes }) => nodes.length < 3),
        [],
      );
    }
  }),
);

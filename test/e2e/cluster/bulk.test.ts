// Starts far more calls at once than can be in flight, on a real store and a real cluster.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type KeyValue, Store } from '../../../ts/index.js';
import { withTempDir } from '../../support/directories.js';
import { ProcessCluster } from '../../support/process-cluster.js';

const IS_SOAK = process.env.ERAFT_SOAK === '1';
/** A busy machine can stall for the whole default timeout. test/unit/client/bulk.test.ts checks timeouts in virtual time. */
const OPTIONS = IS_SOAK ? {} : { timeoutMs: 60_000 };
const CALLS = IS_SOAK ? 1_000_000 : 300_000;
const KEYS = 20_000;

async function loadAndVerify(store: KeyValue): Promise<void> {
  const kv = store.as('utf8', 'utf8');
  const keys = Array.from({ length: CALLS }, (_, i) => `${i % KEYS}`);
  await Promise.all(keys.map((key, i) => kv.put(key, `${i}`)));
  const values = await Promise.all(keys.map((key) => kv.get(key)));
  assert.ok(
    values.every((value, i) => value === `${CALLS - KEYS + (i % KEYS)}`),
    'the last put of each key must win',
  );
  // Copies all keys with `putAll`. They are digits, so the bound keeps the copies out of the scan.
  const numbers = store.as('utf8', 'json');
  assert.deepEqual(await numbers.namespace('copy/').putAll(numbers.scan({ lt: 'a' })), { count: KEYS });
  assert.equal(await kv.get('copy/7'), values[7]);
}

test('a store completes all puts and gets of one Promise.all', () =>
  withTempDir(async (dir) => {
    await using store = await Store.open({ dir, ...OPTIONS });
    await loadAndVerify(store);
  }));

test('a client that does not know the shards yet completes all puts and gets of one Promise.all', async (t) => {
  const cluster = await ProcessCluster.start();
  t.after(() => cluster.stop());
  const admin = await cluster.client(cluster.endpoints, { timeoutMs: 60_000 });
  for (const key of ['15', '3', '7']) await admin.cluster.split(key);
  await loadAndVerify(await cluster.client(cluster.endpoints, OPTIONS));
});

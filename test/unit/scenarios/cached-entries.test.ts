// Tests that entries which are read from memory belong to one point in time (ts/kv/reads/entry-lookup.ts).
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { CachedEntries } from '../../../ts/kv/reads/entry-lookup.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import { readLeasedEntries } from '../../simulation/lease-workload.js';
import { deleteFrame, errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { base64, pauseApply, requestPlacement, withGroup } from '../../support/simulated/shards.js';
import { FOLLOWER, KEY, LEADER, LeaseCluster } from './lease-cluster.js';

const valuesOf = (entries: CachedEntries) => entries?.map((entry) => entry && Buffer.from(entry.value).toString());

test('a read of several keys misses if one of them has a committed write that is not applied', async () => {
  await using cluster = await LeaseCluster.open();
  cluster.acquire(FOLLOWER);
  const { cachedReads } = cluster.kvNode(FOLLOWER).service;
  const read = (...keys: string[]) =>
    valuesOf(cachedReads.tryReadEntries(keys, /* isLinearizable */ true, /* omitsValues */ false));
  assert.deepEqual(read('other', KEY), [undefined, '1']);
  const resumeApply = pauseApply(cluster, FOLLOWER, META_GROUP);
  cluster.write();
  assert.deepEqual([read('other'), read('other', KEY)], [[undefined], undefined]);
  resumeApply();
  cluster.run(200);
  assert.deepEqual(read('other', KEY), [undefined, '2']);
});

test('a read of several shards misses if a key changes between the reads of two shards', async () => {
  await using cluster = await LeaseCluster.open();
  const { shards } = await requestPlacement(cluster, LEADER, { type: 'split', key: base64('m') });
  cluster.run(500);
  const groupOf = (key: string) => shards[key < 'm' ? 0 : 1]?.shard as number;
  const send = (key: string, frame: Buffer) =>
    errorCodeOrKind(cluster.client.call(FOLLOWER, withGroup(groupOf(key), frame)));
  const put = (key: string, value: string) => assert.equal(send(key, putFrame([{ key, value }])), 'written');
  const remove = (key: string) => assert.equal(send(key, deleteFrame(key)), 'written');
  /** Reads keys of both shards, and runs `change` once, after the first shard was read. */
  const read = (change?: () => void) => {
    const changes = [change];
    const onRead = () => {
      changes.pop()?.();
      cluster.run(100);
    };
    return valuesOf(readLeasedEntries(cluster.node(FOLLOWER), ['a', 'z', 'b'], groupOf, onRead));
  };
  put('a', '1');
  put('z', '1');
  // These reads make the follower request a lease for each shard.
  for (const key of ['a', 'z']) send(key, readFrame([key]));
  cluster.run(100);
  assert.deepEqual(read(), ['1', '1', undefined]);

  const changes = {
    overwritten: () => put('a', '2'),
    deleted: () => remove('a'),
    created: () => put('a', '3'),
    'created and deleted': () => [put('b', '1'), remove('b')],
  };
  for (const [name, change] of Object.entries(changes)) assert.equal(read(change), undefined, name);
  // The last shard is read after this write, and the others have not changed.
  assert.deepEqual(
    read(() => put('z', '2')),
    ['3', '2', undefined],
  );
});

test('one read per second keeps a short lease, which ends some seconds after the last read', async () => {
  await using cluster = await LeaseCluster.open();
  cluster.change({ type: 'readLease', ms: 500 });
  cluster.run(300);
  cluster.requestLease(FOLLOWER);
  for (let i = 0; i < 4; i++) {
    cluster.run(1_000);
    assert.ok(cluster.tryRead(FOLLOWER));
  }
  cluster.run(3_000);
  assert.equal(cluster.tryRead(FOLLOWER), false);
});

// Tests idempotency keys in a store with several shards. An idempotency key has the form
// `[group.]sessionId-secret-sequence`. It names a client session (Raft thesis, §6.3), which is stored in the Raft group
// of one shard, and the number of a write in that session.
//
// `writer.register(dataKey, timeoutMs)` opens a session in the shard of `dataKey`, or in the first shard, and returns
// the part before `-sequence`.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../ts/base/errors.js';
import { encodeError } from '../../ts/proto/connection-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../../ts/proto/frame.js';
import { decodeShardMap, encodeShardsRequest, INITIAL_SHARD_MAP } from '../../ts/proto/shard-map.js';
import { IdempotentWriter, parseIdempotencyKey } from '../../ts/server/http/idempotent-writer.js';
import { FakeCluster } from '../support/client/fake-cluster.js';

function setUp(): { cluster: FakeCluster; writer: IdempotentWriter } {
  const cluster = new FakeCluster();
  return {
    cluster,
    writer: new IdempotentWriter({
      get shardMap() {
        return decodeShardMap(frameBody(cluster.handle(encodeShardsRequest(1, 1_000))));
      },
      handle: (frame, requester) => requester.reply(cluster.handle(frame)),
    }),
  };
}

async function increment(writer: IdempotentWriter, idempotencyKey: string, dataKey = 'k'): Promise<unknown> {
  const parsedKey = parseIdempotencyKey(idempotencyKey);
  assert.ok(parsedKey);
  return await writer.write(
    parsedKey,
    { operations: [{ increment: dataKey, by: 1 }], when: [] },
    /* timeoutMs */ 1_000,
  );
}

test('a session that is opened for a key belongs to the shard of that key', async () => {
  const { cluster, writer } = setUp();
  cluster.split('m');
  for (const key of ['a', 'z']) {
    const session = await writer.register(Buffer.from(key), 1_000);
    assert.equal(session.split('.')[0], String(cluster.groupOf(key)));
    const first = await increment(writer, `${session}-1`, key);
    assert.deepEqual(await increment(writer, `${session}-1`, key), first, 'a retry must return the same result');
  }
  cluster.split('n');
  const later = await writer.register(Buffer.from('z'), 1_000);
  assert.equal(later.split('.')[0], String(cluster.groupOf('z')), 'each registration must use a fresh shard map');
});

test('a session without a key works before and after the first split', async () => {
  const { cluster, writer } = setUp();
  // Until the first split, group 1 holds all keys. Its id is omitted from a session's name.
  const before = await writer.register(undefined, 1_000);
  assert.match(before, /^\d+-[0-9a-f]{16}$/);
  await increment(writer, `${before}-1`);
  cluster.split('m');
  const after = await writer.register(undefined, 1_000);
  await increment(writer, `${after}-1`);
});

test('a session whose group no longer exists, as after a restore, is reported as expired', async () => {
  const cluster = new FakeCluster();
  const writer = new IdempotentWriter({
    shardMap: INITIAL_SHARD_MAP,
    handle: (frame, requester) => {
      const { kind, group, request } = readFrameHeader(frame);
      const isUnknownGroup = kind === FRAME.write && group === 77;
      const error = new EraftError('ERAFT_UNAVAILABLE', 'no node has it');
      requester.reply(isUnknownGroup ? encodeError(error, group, request) : cluster.handle(frame));
    },
  });
  await assert.rejects(increment(writer, `77.5-${'1'.repeat(16)}-1`), { code: 'ERAFT_SESSION_EXPIRED' });
});

test('the group id in an idempotency key defaults to 1, and an invalid one is rejected', () => {
  const suffix = `5-${'1'.repeat(16)}-1`;
  assert.equal(parseIdempotencyKey(`7.${suffix}`)?.group, 7);
  assert.equal(parseIdempotencyKey(suffix)?.group, 1);
  for (const invalidPrefix of ['0.', '.', '4294967296.', '1.2.'])
    assert.throws(() => parseIdempotencyKey(invalidPrefix + suffix), { code: 'ERAFT_BAD_REQUEST' });
});

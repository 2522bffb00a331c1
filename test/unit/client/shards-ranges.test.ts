// Tests scans and range deletions that span several shards.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import type { ScanOptions } from '../../../ts/client/key-value.js';
import { decodeBatchSummary } from '../../../ts/proto/command-batch.js';
import { FRAME, frameBody, readFrameHeader } from '../../../ts/proto/frame.js';
import { decodeScanRequest } from '../../../ts/proto/scan-frames.js';
import { assertMentions } from '../../support/messages.js';
import { track } from './fake-transport.js';
import { errorSummary } from './outcome-helpers.js';
import {
  collectAll,
  createShardedFixture,
  groupsSentTo,
  runUntilSettled,
  type ShardedFixture,
} from './sharded-fixture.js';

const KEYS = ['a', 'b', 'f', 'g', 'm', 'n', 't', 'u'];
const SPLITS = ['f', 'm', 't'];

async function scanKeys(fixture: ShardedFixture, options?: ScanOptions<string>): Promise<string[] | undefined> {
  const { value, error } = await collectAll(fixture, fixture.text.scan(options));
  assert.equal(error, undefined);
  return value?.map(({ key }) => key);
}

function limitPages({ model }: ShardedFixture, entriesPerPage: number): void {
  for (const group of model.groups.values()) group.pageEntriesMax = entriesPerPage;
}

test('a scan across shards respects direction, limit and bounds', async () => {
  const fixture = await createShardedFixture(KEYS, ...SPLITS);
  assert.deepEqual(await scanKeys(fixture), KEYS);
  assert.deepEqual(await scanKeys(fixture, { reverse: true }), [...KEYS].reverse());
  assert.deepEqual(await scanKeys(fixture, { limit: 3 }), ['a', 'b', 'f']);
  assert.deepEqual(await scanKeys(fixture, { reverse: true, limit: 3 }), ['u', 't', 'n']);
  assert.deepEqual(await scanKeys(fixture, { gte: 'b', lt: 'm' }), ['b', 'f', 'g']);
  assert.deepEqual(await scanKeys(fixture, { gte: 'b', lt: 'm', reverse: true }), ['g', 'f', 'b']);
  fixture.transport.sent.length = 0;
  assert.deepEqual(await scanKeys(fixture, { prefix: 'm' }), ['m']);
  assert.deepEqual(
    groupsSentTo(fixture, 'scan'),
    [fixture.model.groupOf('m')],
    'only shards that overlap the range may be queried',
  );
  const pages = await collectAll(fixture, fixture.text.scan({ gt: 'a' }).pages());
  assert.deepEqual(
    pages.value?.map((page) => page.map(({ key }) => key)),
    [['b'], ['f', 'g'], ['m', 'n'], ['t', 'u']],
  );
});

for (const reverse of [false, true]) {
  test(`a split between two pages neither skips nor repeats a key${reverse ? ', in reverse' : ''}`, async () => {
    const fixture = await createShardedFixture(KEYS);
    limitPages(fixture, 1);
    const found: string[] = [];
    const scan = fixture.text.scan({ reverse })[Symbol.asyncIterator]();
    // After each page, the cluster splits at the next of these keys. 'none' stands for no split.
    for (const key of ['none', 'b', 'g', 'n', 'm', 'u', 'a', 'f']) {
      const { value, error } = await runUntilSettled(fixture, scan.next());
      assert.equal(error, undefined);
      found.push(value?.value?.key);
      if (key !== 'none') fixture.model.split(key);
    }
    assert.deepEqual(found, reverse ? [...KEYS].reverse() : KEYS);
    assert.equal((await runUntilSettled(fixture, scan.next())).value?.done, true);
  });
}

test('the minimum revision carries over between the pages of a shard, but not to the next shard', async () => {
  const fixture = await createShardedFixture(KEYS, 'm');
  limitPages(fixture, 2);
  await runUntilSettled(fixture, fixture.kv.get('z')); // Loads the shard map.
  fixture.transport.sent.length = 0;
  await scanKeys(fixture, { minRevision: 3, consistency: 'stale' });
  const minRevisions = fixture.transport.sent
    .filter((frame) => frame[0] === FRAME.scan)
    .map((f) => decodeScanRequest(frameBody(f)).minRevision);
  // A shard's first page requires the caller's revision, 3. Its second page requires the revision at which the first
  // was read. That is 9 in both shards, because a session registration and eight puts preceded the split.
  assert.deepEqual(minRevisions, [3, 9, 3, 9]);
});

test('a snapshot scan within one shard keeps its snapshot when that shard splits', async () => {
  const fixture = await createShardedFixture(KEYS, 'm');
  limitPages(fixture, 1);
  const scan = fixture.text.scan({ lt: 'm', snapshot: true })[Symbol.asyncIterator]();
  assert.equal((await runUntilSettled(fixture, scan.next())).value?.value?.key, 'a');
  fixture.model.split('b', 'g');
  await runUntilSettled(fixture, fixture.kv.deleteRange({ gte: '' }));
  const remaining = await collectAll(fixture, { [Symbol.asyncIterator]: () => scan });
  assert.deepEqual(
    remaining.value?.map(({ key }) => key),
    ['b', 'f', 'g'],
  );
});

test('deleteRange across shards returns the total count and the last revision', async () => {
  for (const [options, remainingKeys] of [
    [{ gte: '' }, ''],
    [{ gte: '', reverse: true }, ''],
    [{ gt: 'a', lt: 'u' }, 'au'],
    [{ gte: 'b', limit: 4 }, 'antu'],
    [{ lt: 'u', limit: 4, reverse: true }, 'abfu'],
    [{ gte: 'b', limit: 0 }, 'abfgmntu'],
    [{ lt: '' }, 'abfgmntu'],
  ] as const) {
    const fixture = await createShardedFixture(KEYS, ...SPLITS);
    const { value, error } = await runUntilSettled(fixture, fixture.kv.deleteRange(options));
    assert.equal(error, undefined);
    assert.deepEqual(
      [value?.count, value?.revision],
      [KEYS.length - remainingKeys.length, fixture.model.applied.at(-1)?.revision],
    );
    assert.equal((await scanKeys(fixture))?.join(''), remainingKeys, JSON.stringify(options));
  }
});

test('writes that are called after a deleteRange wait for it, even in shards that it has not reached', async () => {
  const fixture = await createShardedFixture(KEYS, ...SPLITS);
  await runUntilSettled(fixture, fixture.kv.get('z')); // Loads the shard map.
  const earlier = fixture.kv.put('n', 'old');
  const deletion = fixture.kv.deleteRange({ gt: 'a', limit: 100 });
  const later = ['b', 'n', 'v'].map((key) => fixture.kv.put(key, 'new'));
  assert.equal((await runUntilSettled(fixture, Promise.all([earlier, deletion, ...later]))).error, undefined);
  assert.equal((await deletion).count, 7);
  assert.deepEqual(await scanKeys(fixture), ['a', 'b', 'n', 'v']);
});

test('writes that are queued after a deleteRange keep their order when their shard splits', async () => {
  const fixture = await createShardedFixture(KEYS, 'm');
  await runUntilSettled(fixture, fixture.kv.get('z')); // Loads the shard map.
  fixture.transport.actionFor = (frame) => (frame[0] === FRAME.write ? 'hold' : 'respond');
  const first = track(fixture.kv.deleteRange({ gt: 'a', lt: 'p' }));
  // This range is in the shard that the first deletion visits next.
  const second = track(fixture.kv.deleteRange({ gte: 't', lt: 'x' }));
  await fixture.clock.runUntilIdle();
  fixture.model.split('r');
  // This read goes to the key's former shard, whose rejection makes the client refresh its shard map.
  void track(fixture.kv.get('t'));
  // Waits for that refresh. It is the second frame of kind 'shards', which requests the shard map.
  while (groupsSentTo(fixture, 'shards').length < 2)
    await fixture.clock.endTurn().then(() => new Promise(setImmediate));
  await new Promise(setImmediate);
  // After the split, the shard of this key no longer overlaps the first deletion.
  const put = track(fixture.kv.put('u', 'new'));
  fixture.transport.actionFor = () => 'respond';
  for (const frame of fixture.transport.sent.filter((sent) => sent[0] === FRAME.write))
    fixture.transport.respondAsync(frame);
  await fixture.clock.advance(100);
  assert.deepEqual([first.value?.count, second.value?.count, put.state], [5, 2, 'fulfilled']);
  assert.deepEqual(await scanKeys(fixture), ['a', 'u']);
});

test('a deleteRange that fails after deleting from some shards has an unknown outcome', async () => {
  const fixture = await createShardedFixture(KEYS, 'm');
  await runUntilSettled(fixture, fixture.kv.put('z', '')); // Loads the shard map and opens a session.
  const lastGroup = fixture.model.groupOf('m');
  fixture.transport.actionFor = (frame) => {
    // Let session registrations through. They have no session.
    const shouldReject =
      readFrameHeader(frame).group === lastGroup && decodeBatchSummary(frameBody(frame)).session !== undefined;
    return shouldReject ? new EraftError('ERAFT_OUT_OF_RANGE', 'too many') : 'respond';
  };
  const partial = await runUntilSettled(fixture, fixture.kv.deleteRange({ gte: 'b' }));
  // The summary is [code, outcome, retryable]. The message reports the 3 keys that were deleted.
  assert.deepEqual(errorSummary(partial), ['ERAFT_OUTCOME_UNKNOWN', 'unknown', false]);
  assertMentions(String(partial.error), 3, 'too many');
  const noneDeleted = await runUntilSettled(fixture, fixture.kv.deleteRange({ gte: 'b' }));
  assert.deepEqual(
    errorSummary(noneDeleted),
    ['ERAFT_OUT_OF_RANGE', 'not-applied', false],
    'the first shard had no keys left to delete',
  );
  fixture.transport.actionFor = (frame) =>
    readFrameHeader(frame).group === lastGroup ? new EraftError('ERAFT_UNAVAILABLE', 'no') : 'respond';
  const timedOut = await runUntilSettled(fixture, fixture.kv.deleteRange({ gte: '' }));
  assert.deepEqual(errorSummary(timedOut), ['ERAFT_TIMEOUT', 'unknown', false]);
  fixture.transport.actionFor = () => 'respond';
  assert.equal(
    (await runUntilSettled(fixture, fixture.kv.put('m', ''))).state,
    'fulfilled',
    'the failed deletion must not block later writes',
  );
});

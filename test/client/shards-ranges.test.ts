// Tests scans and range deletions that span several shards.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../ts/base/errors.js';
import type { ScanOptions } from '../../ts/client/key-value.js';
import { decodeBatchSummary } from '../../ts/proto/command-batch.js';
import { FRAME, frameBody } from '../../ts/proto/frame.js';
import { decodeScanRequest } from '../../ts/proto/scan-frames.js';
import { assertMentions } from '../support/messages.js';
import { watch } from './fake-link.js';
import { told } from './outcome.js';
import { collected, groupsAsked, type Sharded, settled, sharded } from './sharded.js';

const KEYS = ['a', 'b', 'f', 'g', 'm', 'n', 't', 'u'];
const SPLITS = ['f', 'm', 't'];

async function keysOf(b: Sharded, o?: ScanOptions): Promise<string[] | undefined> {
  const { value, error } = await collected(b, b.text.scan(o));
  assert.equal(error, undefined);
  return value?.map(({ key }) => key);
}

function limitPages({ model }: Sharded, entries: number): void {
  for (const group of model.groups.values()) group.pageEntriesMax = entries;
}

test('a scan across shards respects direction, limit and bounds', async () => {
  const b = await sharded(KEYS, ...SPLITS);
  assert.deepEqual(await keysOf(b), KEYS);
  assert.deepEqual(await keysOf(b, { reverse: true }), [...KEYS].reverse());
  assert.deepEqual(await keysOf(b, { limit: 3 }), ['a', 'b', 'f']);
  assert.deepEqual(await keysOf(b, { reverse: true, limit: 3 }), ['u', 't', 'n']);
  assert.deepEqual(await keysOf(b, { gte: 'b', lt: 'm' }), ['b', 'f', 'g']);
  assert.deepEqual(await keysOf(b, { gte: 'b', lt: 'm', reverse: true }), ['g', 'f', 'b']);
  b.link.sent.length = 0;
  assert.deepEqual(await keysOf(b, { prefix: 'm' }), ['m']);
  assert.deepEqual(groupsAsked(b, 'scan'), [b.model.groupOf('m')], 'only shards that overlap the range may be queried');
  const pages = await collected(b, b.text.scan({ gt: 'a' }).pages());
  assert.deepEqual(
    pages.value?.map((page) => page.map(({ key }) => key)),
    [['b'], ['f', 'g'], ['m', 'n'], ['t', 'u']],
  );
});

for (const reverse of [false, true]) {
  test(`a split between two pages neither skips nor repeats a key${reverse ? ', in reverse' : ''}`, async () => {
    const b = await sharded(KEYS);
    limitPages(b, 1);
    const found: string[] = [];
    const scan = b.text.scan({ reverse })[Symbol.asyncIterator]();
    for (const key of ['none', 'b', 'g', 'n', 'm', 'u', 'a', 'f']) {
      const { value, error } = await settled(b, scan.next());
      assert.equal(error, undefined);
      found.push(value?.value?.key);
      if (key !== 'none') b.model.split(key);
    }
    assert.deepEqual(found, reverse ? [...KEYS].reverse() : KEYS);
    assert.equal((await settled(b, scan.next())).value?.done, true);
  });
}

test('the minimum revision carries over between the pages of a shard, but not to the next shard', async () => {
  const b = await sharded(KEYS, 'm');
  limitPages(b, 2);
  await settled(b, b.kv.get('z')); // Loads the shard map.
  b.link.sent.length = 0;
  await keysOf(b, { minRevision: 3, consistency: 'stale' });
  const asked = b.link.sent
    .filter((frame) => frame[0] === FRAME.scan)
    .map((f) => decodeScanRequest(frameBody(f)).minRevision);
  assert.deepEqual(asked, [3, 9, 3, 9]);
});

test('a snapshot scan within one shard keeps its snapshot when that shard splits', async () => {
  const b = await sharded(KEYS, 'm');
  limitPages(b, 1);
  const scan = b.text.scan({ lt: 'm', snapshot: true })[Symbol.asyncIterator]();
  assert.equal((await settled(b, scan.next())).value?.value?.key, 'a');
  b.model.split('b', 'g');
  await settled(b, b.kv.deleteRange({ gte: '' }));
  const rest = await collected(b, { [Symbol.asyncIterator]: () => scan });
  assert.deepEqual(
    rest.value?.map(({ key }) => key),
    ['b', 'f', 'g'],
  );
});

test('deleteRange across shards returns the total count and the last revision', async () => {
  for (const [o, left] of [
    [{ gte: '' }, ''],
    [{ gte: '', reverse: true }, ''],
    [{ gt: 'a', lt: 'u' }, 'au'],
    [{ gte: 'b', limit: 4 }, 'antu'],
    [{ lt: 'u', limit: 4, reverse: true }, 'abfu'],
    [{ gte: 'b', limit: 0 }, 'abfgmntu'],
    [{ lt: '' }, 'abfgmntu'],
  ] as const) {
    const b = await sharded(KEYS, ...SPLITS);
    const { value, error } = await settled(b, b.kv.deleteRange(o));
    assert.equal(error, undefined);
    assert.deepEqual([value?.count, value?.revision], [KEYS.length - left.length, b.model.applied.at(-1)?.revision]);
    assert.equal((await keysOf(b))?.join(''), left, JSON.stringify(o));
  }
});

test('writes that are called after a deleteRange wait for it, even in shards that it has not reached', async () => {
  const b = await sharded(KEYS, ...SPLITS);
  await settled(b, b.kv.get('z')); // Loads the shard map.
  const earlier = b.kv.put('n', 'old');
  const deletion = b.kv.deleteRange({ gt: 'a', limit: 100 });
  const later = ['b', 'n', 'v'].map((key) => b.kv.put(key, 'new'));
  assert.equal((await settled(b, Promise.all([earlier, deletion, ...later]))).error, undefined);
  assert.equal((await deletion).count, 7);
  assert.deepEqual(await keysOf(b), ['a', 'b', 'n', 'v']);
});

test('writes that are queued after a deleteRange keep their order when their shard splits', async () => {
  const b = await sharded(KEYS, 'm');
  await settled(b, b.kv.get('z')); // Loads the shard map.
  b.link.fate = (frame) => (frame[0] === FRAME.write ? 'hold' : 'respond');
  const first = watch(b.kv.deleteRange({ gt: 'a', lt: 'p' }));
  // This range is in the shard that the first deletion visits next.
  const second = watch(b.kv.deleteRange({ gte: 't', lt: 'x' }));
  await b.clock.settle();
  b.model.split('r');
  void watch(b.kv.get('t')); // This read gets a stale-route error, which refreshes the shard map.
  while (groupsAsked(b, 'shards').length < 2) await b.clock.endTurn().then(() => new Promise(setImmediate));
  await new Promise(setImmediate);
  // After the split, the shard of this key no longer overlaps the first deletion.
  const put = watch(b.kv.put('u', 'new'));
  b.link.fate = () => 'respond';
  for (const frame of b.link.sent.filter((each) => each[0] === FRAME.write)) b.link.answerSoon(frame);
  await b.clock.pass(100);
  assert.deepEqual([first.value?.count, second.value?.count, put.state], [5, 2, 'fulfilled']);
  assert.deepEqual(await keysOf(b), ['a', 'u']);
});

test('a deleteRange that fails after deleting from some shards has an unknown outcome', async () => {
  const b = await sharded(KEYS, 'm');
  await settled(b, b.kv.put('z', '')); // Loads the shard map and opens a session.
  const last = b.model.groupOf('m');
  b.link.fate = (frame) => {
    const isBatch = frame.readUInt32LE(4) === last && decodeBatchSummary(frameBody(frame)).session > 0;
    return isBatch ? new EraftError('ERAFT_OUT_OF_RANGE', 'too many') : 'respond';
  };
  const refused = await settled(b, b.kv.deleteRange({ gte: 'b' }));
  assert.deepEqual(told(refused), ['ERAFT_OUTCOME_UNKNOWN', 'unknown', false]);
  assertMentions(String(refused.error), 3, 'too many');
  const nothing = await settled(b, b.kv.deleteRange({ gte: 'b' }));
  assert.deepEqual(told(nothing), ['ERAFT_OUT_OF_RANGE', 'not-applied', false], 'the first shard had no keys left to delete');
  b.link.fate = (frame) => (frame.readUInt32LE(4) === last ? new EraftError('ERAFT_UNAVAILABLE', 'no') : 'respond');
  const late = await settled(b, b.kv.deleteRange({ gte: '' }));
  assert.deepEqual(told(late), ['ERAFT_TIMEOUT', 'unknown', false]);
  b.link.fate = () => 'respond';
  assert.equal((await settled(b, b.kv.put('m', ''))).state, 'fulfilled', 'the failed deletion must not block later writes');
});

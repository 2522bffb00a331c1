// Tests writes and point reads of one client while shards split.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../ts/base/errors.js';
import { FRAME, readFrameHeader } from '../../ts/proto/frame.js';
import { TEST_LIMITS, watch } from './fake-link.js';
import { told } from './outcome.js';
import { groupsAsked, settled, sharded } from './sharded.js';

const UNAVAILABLE = new EraftError('ERAFT_UNAVAILABLE', 'no quorum');

test('a client of a single shard never requests the shard map', async () => {
  const b = await sharded([]);
  await settled(b, Promise.all([b.kv.put('a', '1'), b.kv.get('a'), b.kv.deleteRange({ gte: '' })]));
  assert.deepEqual(groupsAsked(b, 'shards'), []);
});

test('after the first stale route, writes and reads go directly to their shard', async () => {
  const b = await sharded([], 'm');
  const put = await settled(b, Promise.all([b.kv.put('a', '1'), b.kv.put('z', '2')]));
  assert.equal(put.state, 'fulfilled', String(put.error));
  const read = await settled(
    b,
    Promise.all([b.text.get('a'), b.text.get('z'), b.kv.has('m'), b.text.getMany(['z', 'y'])]),
  );
  assert.deepEqual(read.value?.slice(0, 3), ['1', '2', false]);
  b.link.sent.length = 0;
  await settled(b, Promise.all([b.kv.increment('n'), b.kv.put('a', '3'), b.kv.get('z')]));
  assert.deepEqual(groupsAsked(b, 'write').sort(), [b.model.groupOf('a'), b.model.groupOf('n')]);
  assert.deepEqual(groupsAsked(b, 'shards'), []);
});

test('a misrouted batch and all later ones move to new sessions, and their delayed duplicates have no effect', async () => {
  const b = await sharded([], 'm');
  await settled(b, b.kv.put('first', '')); // Loads the shard map and opens a session.
  b.link.fate = () => 'hold';
  b.link.sent.length = 0;
  const calls = ['a', 'k', 'b'].map((key) => {
    const call = watch(b.text.append(key, '!'));
    void b.clock.endTurn();
    return call;
  });
  const copies = b.link.sent.splice(0);
  assert.equal(copies.length, 3);
  b.model.split('f');
  b.model.applied.length = 0;
  b.link.fate = () => 'respond';
  for (const copy of copies.slice(0, 2)) b.link.answerSoon(copy); // The batch for 'b' is delayed.
  await b.clock.pass(100);
  for (const call of calls) assert.equal(call.state, 'fulfilled');
  for (const copy of copies) b.model.handle(copy);
  assert.deepEqual(b.model.applied.map(({ key }) => key).sort(), ['a', 'b', 'k']);
});

test('a write that was applied before a split gets its result from the parent shard', async () => {
  const b = await sharded(['first']);
  b.link.fate = () => 'drop response';
  const lost = watch(b.kv.increment('z', 5));
  await b.clock.settle();
  b.model.split('m');
  b.link.fate = () => 'respond';
  b.link.down(UNAVAILABLE);
  const next = watch(b.kv.increment('z', 1));
  b.link.up();
  await b.clock.pass(100);
  assert.deepEqual([lost.value?.value, next.value?.value], [5, 6]);
  assert.equal(b.model.applied.length, 2);
});

test('after a split, a write waits for earlier writes to the same key, but writes to other shards do not', async () => {
  const b = await sharded([], 'm');
  await settled(b, Promise.all([b.kv.put('a', ''), b.kv.put('m', '')]));
  b.link.fate = (frame) => (frame[0] === FRAME.write ? 'hold' : 'respond');
  const earlier = watch(b.text.append('z', '1'));
  await b.clock.settle();
  const held = b.link.sent.at(-1);
  assert.ok(held);
  b.model.handle(held); // The write is applied, but its response is delayed.
  b.model.split('t');
  b.link.fate = () => 'respond';
  assert.equal((await settled(b, b.text.get('z'))).value, '1'); // This read makes the client discover the split.
  const later = watch(b.text.append('z', '2'));
  const other = watch(b.kv.put('a', ''));
  await b.clock.pass(100);
  assert.deepEqual([earlier.state, later.state, other.state], ['pending', 'pending', 'fulfilled']);
  b.link.answerSoon(held);
  await b.clock.pass(100);
  assert.deepEqual([earlier.value?.length, later.value?.length], [1, 2]);
});

test('a stale shard map is requested again with backoff until the call times out', async () => {
  const b = await sharded(['z'], 'm');
  b.model.behind = 9;
  const put = watch(b.kv.put('z', '', { timeoutMs: 2_000 }));
  const get = watch(b.kv.get('z', { timeoutMs: 2_000 }));
  const scan = settled(b, b.text.scan({ timeoutMs: 2_000 })[Symbol.asyncIterator]().next());
  assert.equal(told(await scan)[0], 'ERAFT_READ_TIMEOUT');
  await b.clock.pass(2_000);
  assert.deepEqual(told(put), ['ERAFT_UNAVAILABLE', 'not-applied', true]);
  assert.deepEqual(told(get), ['ERAFT_READ_TIMEOUT', undefined, true]);
  const asked = groupsAsked(b, 'shards').length;
  assert.ok(asked > 4 && asked < 20, `${asked} times`);
  assert.equal(b.clock.alarms, 0, 'shard map requests must stop when no call is waiting');
  b.model.behind = 0;
  assert.equal((await settled(b, b.text.get('z'))).value, 'vz');
  assert.equal((await settled(b, b.kv.put('z', ''))).state, 'fulfilled');
});

test('a group without a quorum does not block requests to other groups', async () => {
  const b = await sharded([], 'm');
  await settled(b, Promise.all([b.kv.put('a', ''), b.kv.put('z', '')]));
  const stuck = b.model.groupOf('z');
  b.link.fate = (frame) => (frame.readUInt32LE(4) === stuck ? 'hold' : 'respond');
  for (let i = 0; i < 20; i++) {
    void watch(b.kv.put('z', ''));
    void watch(b.kv.get('z'));
    await b.clock.settle();
  }
  const [put, get] = [watch(b.kv.put('a', '')), watch(b.kv.get('a'))];
  await b.clock.settle();
  assert.deepEqual([put.state, get.state], ['fulfilled', 'fulfilled']);
});

test('the sessions of idle groups are dropped when there are too many', async () => {
  const names = Array.from({ length: 1_100 }, (_, i) => `k${String(i).padStart(4, '0')}`);
  const b = await sharded([], ...names);
  const all = await settled(b, Promise.all(names.map((name) => b.kv.put(name, '', { timeoutMs: 60_000 }))));
  assert.equal(all.state, 'fulfilled', String(all.error));
  b.link.sent.length = 0;
  await settled(b, b.kv.put('k0000', ''));
  assert.equal(groupsAsked(b, 'write').length, 2, 'the client must register a new session');
  b.link.sent.length = 0;
  await settled(b, b.kv.put('k0000', ''));
  assert.equal(groupsAsked(b, 'write').length, 1);
});

test('a read that times out releases its in-flight slot to a read for another shard', async () => {
  const b = await sharded(['a', 'z'], 'm');
  await settled(b, Promise.all([b.kv.get('a'), b.kv.get('z')])); // Loads both shards into the shard map.
  b.link.down(UNAVAILABLE);
  b.link.up({ ...TEST_LIMITS, inflightBatchesMax: 1 });
  const left = b.model.groupOf('a');
  b.link.fate = (frame) => (readFrameHeader(frame).group === left ? UNAVAILABLE : 'respond');
  const refused = watch(b.kv.get('a', { timeoutMs: 100 }));
  await b.clock.endTurn();
  const other = watch(b.text.get('z', { timeoutMs: 60_000 }));
  await b.clock.pass(5_000);
  assert.deepEqual([refused.state, other.state, other.value], ['rejected', 'fulfilled', 'vz']);
});

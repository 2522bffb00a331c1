// Tests point reads: batching, decoding, retries and timeouts.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../ts/base/errors.js';
import { FRAME, frameBody, encodeFrame, readFrameHeader } from '../../ts/proto/frame.js';
import { decodeReadSummary } from '../../ts/proto/read-batch.js';
import { readResult } from '../support/read-results.js';
import { type Bench, bench, watch } from './fake-link.js';

const UNAVAILABLE = new EraftError('ERAFT_UNAVAILABLE', 'no leader');

async function filled(): Promise<Bench> {
  const b = bench();
  void b.kv.put('a', 'one');
  void b.kv.put('b', 'two');
  void b.kv.put('raw', new Uint8Array([0xff, 0xfe]));
  await b.clock.settle();
  b.link.sent.length = 0;
  return b;
}

test('reads of one turn are sent as one batch per combination of read options', async () => {
  const { kv, link, clock } = await filled();
  const text = kv.as('utf8', 'utf8');
  const all = Promise.all([
    text.get('a'),
    text.get('none'),
    text.getEntry('b'),
    text.getMany(['b', 'none', 'a']),
    kv.has('a'),
    kv.has('none'),
    text.get('a', { consistency: 'stale' }),
    text.get('a', { minRevision: 3 }),
    text.getMany([]),
  ]);
  await clock.settle();
  const a = { key: 'a', value: 'one', revision: 2 };
  const b = { key: 'b', value: 'two', revision: 3 };
  assert.deepEqual(await all, ['one', undefined, b, [b, undefined, a], true, false, 'one', 'one', []]);
  assert.deepEqual(
    link.sent.map((frame) => decodeReadSummary(frameBody(frame))),
    [
      { linearizable: true, isFromCrossShardSnapshot: false, noValues: false, minRevision: 0, keyCount: 6 },
      { linearizable: true, isFromCrossShardSnapshot: false, noValues: true, minRevision: 0, keyCount: 2 },
      { linearizable: false, isFromCrossShardSnapshot: false, noValues: false, minRevision: 0, keyCount: 1 },
      { linearizable: true, isFromCrossShardSnapshot: false, noValues: false, minRevision: 3, keyCount: 1 },
    ],
  );
});

test('a returned value is a plain Uint8Array with its own buffer', async () => {
  const { kv, clock } = await filled();
  const get = kv.get('a');
  await clock.settle();
  const value = await get;
  assert.ok(value);
  assert.equal(Object.getPrototypeOf(value), Uint8Array.prototype);
  assert.equal(value.buffer.byteLength, 3);
});

test('a value that is not valid UTF-8 rejects only its own call, with a TypeError', async () => {
  const { kv, clock } = await filled();
  const text = kv.as('utf8', 'utf8');
  const bad = watch(text.getMany(['raw', 'a']));
  const good = watch(text.get('b'));
  const raw = watch(kv.as('utf8', 'bytes').getEntry('raw'));
  await clock.settle();
  assert.ok(bad.error instanceof TypeError);
  assert.equal(good.value, 'two');
  assert.deepEqual(raw.value, { key: 'raw', value: new Uint8Array([0xff, 0xfe]), revision: 4 });
});

test('a byte order mark is preserved in keys and values', async () => {
  const { kv, clock } = bench();
  const text = kv.as('utf8', 'utf8');
  void text.put('\ufeffk', '\ufeffv');
  const entry = watch(text.getEntry('\ufeffk'));
  await clock.pass(20);
  const again = watch(text.getEntry('\ufeffk'));
  await clock.settle();
  assert.equal(entry.state, 'fulfilled');
  assert.deepEqual(again.value, { key: '\ufeffk', value: '\ufeffv', revision: 2 });
});

test('a read that fails with a retryable error is retried until it succeeds', async () => {
  const { kv, link, clock } = await filled();
  link.fate = (_frame, index) => (index < 3 ? UNAVAILABLE : 'respond');
  const get = watch(kv.as('utf8', 'utf8').get('a'));
  await clock.pass(200);
  assert.equal(get.value, 'one');
  assert.equal(link.sent.length, 4);
});

test('a rejected read is retried even if another read completes during its backoff', async () => {
  const { kv, link, clock } = await filled();
  link.fate = (_frame, index) => (index === 0 ? UNAVAILABLE : 'respond');
  const reads = [watch(kv.get('a')), watch(kv.get('b', { consistency: 'stale' }))];
  await clock.pass(200);
  for (const read of reads) assert.equal(read.state, 'fulfilled');
});

test('a lost read is resent after reconnecting', async () => {
  const { kv, link, clock } = await filled();
  link.fate = () => 'drop request';
  const get = watch(kv.as('utf8', 'utf8').get('a'));
  await clock.settle();
  link.down(UNAVAILABLE);
  await clock.pass(100);
  assert.equal(get.state, 'pending');
  link.fate = () => 'respond';
  link.up();
  await clock.settle();
  assert.equal(get.value, 'one');
});

test('a read without a response fails at its deadline with a retryable error', async () => {
  const { kv, link, clock } = await filled();
  link.fate = () => 'hold';
  const get = watch(kv.get('a', { timeoutMs: 300 }));
  await clock.pass(299);
  assert.equal(get.state, 'pending');
  await clock.pass(1);
  assert.ok(EraftError.is(get.error));
  assert.deepEqual([get.error.code, get.error.retryable, get.error.outcome], ['ERAFT_READ_TIMEOUT', true, undefined]);
});

test('a read that times out while disconnected reports the connection error', async () => {
  const { kv, link, clock } = await filled();
  link.down(new EraftError('ERAFT_UNAVAILABLE', 'ECONNREFUSED'));
  const get = watch(kv.get('a'));
  await clock.pass(5_000);
  assert.ok(EraftError.is(get.error));
  assert.equal(get.error.code, 'ERAFT_UNAVAILABLE');
  assert.match(get.error.message, /ECONNREFUSED/);
});

test('values that did not fit in the response are requested again in smaller batches', async () => {
  const { kv, model, link, clock } = bench();
  for (let i = 0; i < 9; i++) void kv.put(`k${i}`, new Uint8Array(700_000).fill(i));
  await clock.settle();
  model.answerBytesMax = 2_000_000;
  link.up({ ...link.limits, frameBytesMax: 2_000_000 });
  const gets = Array.from({ length: 9 }, (_, i) => watch(kv.get(`k${i}`)));
  await clock.settle();
  for (const [i, get] of gets.entries()) assert.equal(get.value?.[699_999], i);
});

test('getMany fails if its values do not fit in one response, because it reads from one snapshot', async () => {
  const { kv, model, clock } = bench();
  for (let i = 0; i < 4; i++) void kv.put(`k${i}`, new Uint8Array(700_000));
  await clock.settle();
  model.answerBytesMax = 2_000_000;
  const many = watch(kv.getMany(['k0', 'k1', 'k2', 'k3']));
  const other = watch(kv.get('k0'));
  await clock.settle();
  assert.ok(EraftError.is(many.error));
  assert.deepEqual([many.error.code, many.error.bytes], ['ERAFT_FRAME_TOO_LARGE', 2_800_000]);
  assert.equal(other.value?.length, 700_000);
});

test('a response that does not match its request fails the connection, and the read is retried', async () => {
  const { kv, link, clock } = await filled();
  link.fate = () => 'hold';
  const get = watch(kv.as('utf8', 'utf8').get('a'));
  await clock.settle();
  const request = readFrameHeader(link.sent[0] ?? Buffer.alloc(16)).request;
  link.deliver(encodeFrame(FRAME.readReply, 1, request, 0, readResult(9, [{ present: false }, { present: false }])));
  assert.equal(link.failures[0]?.code, 'ERAFT_BAD_REQUEST');
  assert.equal(get.state, 'pending');
  link.fate = () => 'respond';
  link.up();
  await clock.settle();
  assert.equal(get.value, 'one');
});

test('at the in-flight limit, further reads wait and are merged into one batch', async () => {
  const { kv, link, clock } = await filled();
  link.fate = () => 'hold';
  const gets = [];
  for (let i = 0; i < 30; i++) {
    gets.push(watch(kv.get('a')));
    await clock.settle();
  }
  assert.equal(link.sent.length, 8);
  link.fate = () => 'respond';
  for (const frame of link.sent.slice(0, 8)) link.answerSoon(frame);
  await clock.settle();
  assert.ok(gets.every((get) => get.state === 'fulfilled'));
  assert.equal(link.sent.length, 9);
});

test('status() returns the leader and the role of each node', async () => {
  const { kv, clock } = bench();
  const status = watch(kv.status());
  await clock.settle();
  assert.equal(status.value?.leader, 1);
  assert.equal(status.value?.nodes[0]?.role, 'leader');
});

test('consecutive calls share a timer, and an idle client has none', async () => {
  const { kv, clock } = await filled();
  assert.equal(clock.alarms, 0);
  let armed = 0;
  const { after } = clock;
  clock.after = (ms, run) => {
    armed += 1;
    return after.call(clock, ms, run);
  };
  for (let i = 0; i < 10; i++) {
    const get = kv.get('a');
    const done = get.then(() => (i === 9 ? undefined : kv.get('b'))); // Starts the next call in the same turn.
    await clock.settle();
    await done;
  }
  assert.ok(armed <= 10, `${armed} timers for 19 calls`);
  assert.equal(clock.alarms, 0, 'no timer may keep the process alive');
  const late = watch(kv.get('a', { timeoutMs: 50 }));
  const lost = watch(kv.get('a', { timeoutMs: 20 }));
  assert.equal(clock.alarms, 1);
  await clock.settle();
  assert.ok(late.value && lost.value);
  assert.equal(clock.alarms, 0);
});

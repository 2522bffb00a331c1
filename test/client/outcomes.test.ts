// Tests that the reported outcome of a write is correct after timeouts, aborts, rejections and expired sessions.
import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { EraftError } from '../../ts/base/errors.js';
import { decodeBatchSummary, decodeCommands } from '../../ts/proto/command-batch.js';
import { frameBody } from '../../ts/proto/frame.js';
import { assertMentions } from '../support/messages.js';
import { watch } from './fake-link.js';
import { ready, told } from './outcome.js';

const NOT_LEADER = new EraftError('ERAFT_NOT_LEADER', 'ask 2', { leader: { id: 2, address: '127.0.0.1:2461' } });
const UNAVAILABLE = new EraftError('ERAFT_UNAVAILABLE', 'no leader');
const DISK_FULL = new EraftError('ERAFT_DISK_FULL', 'the disk of the leader is full');
const IN_DOUBT = new EraftError('ERAFT_OUTCOME_UNKNOWN', 'the leader was lost');

test('a write that was sent and then timed out has an unknown outcome', async () => {
  const { kv, link, clock } = await ready();
  link.fate = () => 'hold';
  const put = watch(kv.put('k', 'v', { timeoutMs: 100 }));
  await clock.pass(100);
  assert.deepEqual(told(put), ['ERAFT_TIMEOUT', 'unknown', false]);
});

test('a write that times out before it is sent is reported as not applied', async () => {
  const { kv, link, clock } = await ready();
  link.down(UNAVAILABLE);
  const put = watch(kv.put('k', 'v'));
  await clock.pass(4_999);
  assert.equal(put.state, 'pending');
  await clock.pass(1);
  assert.deepEqual(told(put), ['ERAFT_UNAVAILABLE', 'not-applied', true]);
  link.up();
  await clock.pass(10_000);
  assert.equal(link.sent.length, 0, 'the write must not be sent after its timeout');
});

test('a write that was reported as not applied is left out when its batch is retried', async () => {
  const { kv, model, link, clock } = await ready();
  link.fate = () => UNAVAILABLE;
  const short = watch(kv.put('short', 'v', { timeoutMs: 50 }));
  const long = watch(kv.put('long', 'v'));
  await clock.pass(60);
  assert.deepEqual(told(short), ['ERAFT_UNAVAILABLE', 'not-applied', true]);
  assert.equal(long.state, 'pending');
  link.fate = () => 'respond';
  await clock.pass(2_000);
  assert.equal(long.state, 'fulfilled');
  assert.deepEqual(
    model.applied.map((a) => a.key),
    ['long'],
  );
});

test('writes after an abandoned sequence number move to a new session and are applied once', async () => {
  const { kv, model, link, clock } = await ready();
  link.fate = (_f, index) => (index === 0 ? UNAVAILABLE : 'hold');
  const first = watch(kv.put('a', '1', { timeoutMs: 5 }));
  await clock.endTurn();
  const second = watch(kv.put('b', '2'));
  await clock.endTurn();
  assert.equal(link.sent.length, 2, 'both batches must be in flight');
  const [, late] = link.sent;
  await clock.pass(5);
  assert.deepEqual(told(first), ['ERAFT_UNAVAILABLE', 'not-applied', true]);
  link.fate = () => 'respond';
  await clock.pass(100);
  assert.equal(second.state, 'fulfilled');
  assert.ok(late);
  model.handle(late); // The request from the old session arrives late.
  assert.deepEqual(
    model.applied.map((a) => [a.key, a.value]),
    [['b', '2']],
  );
});

test('a write to a full disk is retried until its timeout and then fails with ERAFT_DISK_FULL', async () => {
  const { kv, link, clock } = await ready();
  link.fate = () => DISK_FULL;
  const put = watch(kv.put('k', 'v', { timeoutMs: 500 }));
  await clock.pass(500);
  assert.deepEqual(told(put), ['ERAFT_DISK_FULL', 'not-applied', true]);
});

test('after one attempt with an unknown outcome, later rejections do not make the write not-applied', async () => {
  const { kv, link, clock } = await ready();
  link.fate = (_f, index) => (index === 0 ? IN_DOUBT : UNAVAILABLE);
  const put = watch(kv.put('k', 'v', { timeoutMs: 500 }));
  await clock.pass(500);
  assert.ok(link.sent.length > 2);
  assert.deepEqual(told(put), ['ERAFT_TIMEOUT', 'unknown', false]);
});

test('every retry of a batch has the same body', async () => {
  const { kv, link, clock } = await ready();
  link.fate = (_f, index) =>
    index < 4 ? ([NOT_LEADER, IN_DOUBT, UNAVAILABLE, 'drop response' as const][index] ?? 'drop request') : 'respond';
  const put = watch(kv.increment('k'));
  await clock.pass(300);
  link.down(UNAVAILABLE);
  link.up();
  await clock.settle();
  assert.equal(put.value?.value, 1);
  assert.equal(link.sent.length, 5);
  const bodies = new Set(link.sent.map((frame) => Buffer.from(frameBody(frame)).toString('hex')));
  assert.equal(bodies.size, 1);
  assert.deepEqual(link.followed[0], { id: 2, address: '127.0.0.1:2461' });
});

test('a batch whose calls timed out is completed in the background, so later batches are applied', async () => {
  const { kv, model, link, clock } = await ready();
  link.fate = () => 'drop request';
  const lost = watch(kv.put('a', '1', { timeoutMs: 100 }));
  await clock.pass(150);
  assert.deepEqual(told(lost), ['ERAFT_TIMEOUT', 'unknown', false]);
  const next = watch(kv.put('b', '2'));
  await clock.settle();
  link.fate = () => 'respond';
  link.down(UNAVAILABLE);
  link.up();
  await clock.settle();
  assert.equal(next.state, 'fulfilled');
  assert.deepEqual(
    model.applied.map((a) => a.key),
    ['a', 'b'],
  );
});

test('after a sequence gap, the missing batch is resent before the later ones', async () => {
  const { kv, model, link, clock } = await ready();
  link.fate = (_f, index) => (index === 0 ? UNAVAILABLE : 'respond');
  const calls = [];
  for (const key of ['a', 'b', 'c']) {
    calls.push(watch(kv.put(key, '')));
    await clock.endTurn();
  }
  await clock.pass(200);
  assert.ok(calls.every((call) => call.state === 'fulfilled'));
  assert.deepEqual(
    model.applied.map((a) => a.key),
    ['a', 'b', 'c'],
  );
  const sequences = link.sent.map((frame) => decodeBatchSummary(frameBody(frame)).sequence);
  assert.deepEqual(sequences, [2, 3, 4, 2, 3, 4]);
});

test('only received responses are acknowledged, so a retry recovers a lost result', async () => {
  const { kv, link, clock } = await ready();
  link.fate = (_f, index) => (index === 0 ? 'drop response' : 'respond');
  const first = watch(kv.increment('n', 5));
  await clock.endTurn();
  const second = watch(kv.increment('n', 1));
  await clock.settle();
  assert.equal(second.value?.value, 6);
  link.down(UNAVAILABLE);
  link.up();
  await clock.settle();
  assert.equal(first.value?.value, 5);
});

test('when a session expires, a write that cannot have been applied is retried in a new session', async () => {
  const { kv, model, clock } = await ready();
  model.sessions.clear();
  const put = watch(kv.put('k', 'v'));
  await clock.settle();
  assert.equal(put.state, 'fulfilled');
  assert.deepEqual(
    model.applied.map((a) => a.key),
    ['k'],
  );
});

test('when a session expires, a write that may have been applied has an unknown outcome', async () => {
  const { kv, model, link, clock } = await ready();
  link.fate = () => 'drop response';
  const first = watch(kv.put('a', ''));
  const never = () => watch(kv.put('b', ''));
  await clock.settle();
  link.down(UNAVAILABLE);
  const second = never();
  model.sessions.clear();
  link.fate = () => 'respond';
  link.up();
  await clock.settle();
  assert.deepEqual(told(first), ['ERAFT_SESSION_EXPIRED', 'unknown', false]);
  assert.equal(second.state, 'fulfilled');
  assert.deepEqual(
    model.applied.map((a) => a.key),
    ['a', 'b'],
  );
});

test('if stored results were discarded, a put returns its revision and other writes have an unknown outcome', async () => {
  const { kv, link, clock } = await ready();
  link.fate = () => 'hold';
  const put = watch(kv.put('a', ''));
  const increment = watch(kv.increment('n'));
  await clock.settle();
  const { resultBatch } = await import('../support/read-results.js');
  const { FRAME, encodeFrame, readFrameHeader } = await import('../../ts/proto/frame.js');
  const request = readFrameHeader(link.sent[0] ?? Buffer.alloc(16)).request;
  link.deliver(
    encodeFrame(FRAME.writeReply, 1, request, 0, resultBatch({ status: 3, firstRevision: 40, count: 2, lastSequence: 2 })),
  );
  await clock.settle();
  assert.deepEqual(put.value, { revision: 40 });
  assert.deepEqual(told(increment), ['ERAFT_OUTCOME_UNKNOWN', 'unknown', false]);
  assertMentions(String(increment.error), 41);
});

test('a non-retryable error rejects only its own batch, and later batches succeed', async () => {
  const { kv, model, link, clock } = await ready();
  link.fate = (_f, index) => (index === 0 ? new EraftError('ERAFT_BAD_REQUEST', 'unknown kind') : 'respond');
  const bad = watch(kv.put('bad', ''));
  await clock.endTurn();
  const good = watch(kv.put('good', ''));
  await clock.pass(100);
  assert.deepEqual(told(bad), ['ERAFT_BAD_REQUEST', 'not-applied', false]);
  assert.equal(good.state, 'fulfilled');
  assert.deepEqual(
    model.applied.map((a) => a.key),
    ['good'],
  );
});

test('an aborted write is not applied if it was still queued, and has an unknown outcome if it was sent', async () => {
  const { kv, model, link, clock } = await ready();
  link.fate = () => 'hold';
  const controller = new AbortController();
  const sent = watch(kv.put('sent', '', { signal: controller.signal }));
  await clock.settle();
  const queued = watch(kv.put('queued', '', { signal: controller.signal }));
  const neighbour = watch(kv.put('neighbour', ''));
  controller.abort(new Error('enough'));
  await clock.settle();
  assert.deepEqual(told(sent), ['ERAFT_ABORTED', 'unknown', false]);
  assert.deepEqual(told(queued), ['ERAFT_ABORTED', 'not-applied', false]);
  assert.equal((queued.error as Error).name, 'AbortError');
  assert.equal(((queued.error as Error).cause as Error).message, 'enough');
  link.fate = () => 'respond';
  for (const frame of link.sent) link.answerSoon(frame);
  await clock.settle();
  assert.equal(neighbour.state, 'fulfilled');
  assert.deepEqual(
    model.applied.map((a) => a.key),
    ['sent', 'neighbour'],
  );
  const late = watch(kv.put('late', '', { signal: controller.signal }));
  const read = watch(kv.get('late', { signal: controller.signal }));
  await clock.settle();
  assert.deepEqual(told(late), ['ERAFT_ABORTED', 'not-applied', false]);
  assert.equal((read.error as Error).name, 'AbortError');
});

test('the abort listener is removed when the call settles', async () => {
  const { kv, clock } = await ready();
  const controller = new AbortController();
  const put = kv.put('k', '', { signal: controller.signal });
  assert.equal(getEventListeners(controller.signal, 'abort').length, 1);
  await clock.settle();
  await put;
  assert.equal(getEventListeners(controller.signal, 'abort').length, 0);
});

test('a failed transaction whose entries did not fit in the response is retried in its own batch', async () => {
  const { kv, link, clock } = await ready();
  const { resultBatch } = await import('../support/read-results.js');
  const { FRAME, encodeFrame, readFrameHeader } = await import('../../ts/proto/frame.js');
  link.fate = (_f, index) => (index === 0 ? 'hold' : 'respond');
  const put = watch(kv.put('a', '1'));
  const swap = watch(kv.as('utf8', 'utf8').compareAndSwap({ key: 'k', revision: 7 }, 'v'));
  await clock.settle();
  const request = readFrameHeader(link.sent[0] ?? Buffer.alloc(16)).request;
  const results = [{}, { status: 1, count: 1 }, { status: 1, flags: 1 | 2 | 4, valueLength: 1 << 20, revision: 3 }];
  link.deliver(
    encodeFrame(FRAME.writeReply, 1, request, 0, resultBatch({ firstRevision: 9, count: 2, lastSequence: 2, results })),
  );
  await clock.settle();
  assert.deepEqual(put.value, { revision: 9 });
  const again = link.sent[1];
  assert.ok(again);
  assert.deepEqual(
    decodeCommands(frameBody(again)).map((c) => [c.kind, c.number]),
    [
      [6, 0],
      [16, 7],
      [1, 0],
    ],
  );
  assert.equal(swap.state, 'pending', 'the retry must stay pending: the model never received the first batch and reports a gap');
});

test('an admin request pins the connection to its node until it times out', async () => {
  const { kv, link, clock } = await ready();
  link.fate = () => 'hold';
  const split = watch(kv.cluster.split('m', { timeoutMs: 100 }));
  await clock.pass(50);
  assert.equal(link.stays, 1);
  await clock.pass(50);
  assert.deepEqual([told(split)[0], link.stays], ['ERAFT_TIMEOUT', 0]);
});

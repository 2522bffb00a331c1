// Tests how the write methods encode their commands into batches, and how they decode the results.
//
// The client's first frame registers its session. That command gets revision 1, which is also the session's id, so the
// first write gets revision 2.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LIMITS } from '../../../ts/base/limits.js';
import { COMMAND, decodeBatchSummary, decodeCommands } from '../../../ts/proto/command-batch.js';
import { FRAME, frameBody } from '../../../ts/proto/frame.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors } from '../../support/messages.js';
import { createFixture, track } from './fake-transport.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

test('the writes of one turn are sent as one batch, after the session is registered', async () => {
  const { kv, transport, clock } = createFixture();
  const puts = [kv.put('a', '1'), kv.put(new Uint8Array([0, 255]), ''), kv.delete('a')];
  assert.equal(transport.sent.length, 0, 'no frame may be sent before the turn ends');
  await clock.runUntilIdle();
  assert.deepEqual(
    (await Promise.all(puts)).map((w) => w.revision),
    [2, 3, 4],
  );
  assert.equal(transport.sent.length, 2);
  const [register, batch] = transport.sent.map((frame) => frameBody(frame));
  assert.ok(register && batch);
  // Each command has one header, even inside a transaction, so `headerCount` counts all commands. `acknowledged` is the
  // sequence number up to which the client has received responses.
  assert.deepEqual(decodeBatchSummary(register), { session: undefined, sequence: 0, acknowledged: 0, headerCount: 1 });
  assert.deepEqual(decodeBatchSummary(batch), { session: 1, sequence: 1, acknowledged: 0, headerCount: 3 });
});

test('each batch has the next sequence number and acknowledges the responses received so far', async () => {
  const { kv, transport, clock } = createFixture();
  for (let i = 0; i < 3; i++) {
    void kv.put('k', String(i));
    await clock.runUntilIdle();
  }
  const last = transport.sent.at(-1);
  assert.ok(last);
  assert.deepEqual(decodeBatchSummary(frameBody(last)), { session: 1, sequence: 3, acknowledged: 2, headerCount: 1 });
});

test('each write method returns its revision and its own result fields', async () => {
  const { kv, clock } = createFixture();
  const text = kv.as('utf8', 'utf8');
  const all = Promise.all([
    kv.put('k', 'one'),
    text.put('k', 'two', { previous: true }),
    text.put('fresh', 'x', { previous: true }),
    kv.append('k', '!'),
    kv.increment('n', -5),
    kv.increment('n'),
    text.delete('k', { previous: true }),
    text.delete('nothing', { previous: true }),
    kv.deleteRange({ prefix: 'f' }),
  ]);
  await clock.runUntilIdle();
  assert.deepEqual(await all, [
    { revision: 2 },
    { revision: 3, previous: { key: 'k', value: 'one', revision: 2 } },
    { revision: 4, previous: undefined },
    { revision: 5, length: 4 },
    { revision: 6, value: -5 },
    { revision: 7, value: -4 },
    { revision: 8, previous: { key: 'k', value: 'two!', revision: 5 } },
    { revision: 9, previous: undefined },
    { revision: 10, count: 1 },
  ]);
});

test('a failed condition resolves with ok: false and the current entry', async () => {
  const { kv, clock } = createFixture();
  const text = kv.as('utf8', 'utf8');
  void kv.put('k', 'old');
  await clock.runUntilIdle();
  const all = Promise.all([
    text.compareAndSwap({ key: 'k', value: 'other' }, 'new'),
    text.compareAndSwap({ key: 'k', revision: 2 }, 'new'),
    text.compareAndSwap({ key: 'k', exists: false }, 'newer'),
    text.transact([{ put: 'a', value: '1' }, { increment: 'n', by: 2 }, { append: 'a', value: '2' }, { delete: 'k' }], {
      when: [
        { key: 'k', exists: true },
        { key: 'a', revision: 0 },
      ],
    }),
    text.transact([{ put: 'z', value: '' }], {
      when: [
        { key: 'a', value: '12' },
        { key: 'k', exists: true },
        { key: 'n', value: '3' },
      ],
    }),
  ]);
  await clock.runUntilIdle();
  assert.deepEqual(await all, [
    { ok: false, failed: [{ index: 0, current: { key: 'k', value: 'old', revision: 2 } }] },
    { ok: true, revision: 4 },
    { ok: false, failed: [{ index: 0, current: { key: 'k', value: 'new', revision: 4 } }] },
    { ok: true, revision: 6, results: [{}, { value: 2 }, { length: 2 }, { deleted: true }] },
    {
      ok: false,
      failed: [
        { index: 1, current: undefined },
        { index: 2, current: { key: 'n', value: '2', revision: 6 } },
      ],
    },
  ]);
});

test('a failing command rejects without affecting the other commands of its batch', async () => {
  const { kv, clock } = createFixture();
  void kv.put('k', 'text');
  await clock.runUntilIdle();
  const notANumber = track(kv.increment('k'));
  const failedTransaction = track(
    kv.transact([
      { put: 'a', value: '1' },
      { increment: 'k', by: 1 },
    ]),
  );
  const atMaximum = track(kv.increment('m', Number.MAX_SAFE_INTEGER));
  const good = track(kv.put('k', 'still'));
  const overflow = track(kv.increment('m', 1));
  await clock.runUntilIdle();
  assert.equal((notANumber.error as { code: string }).code, 'ERAFT_NOT_A_NUMBER');
  // The message must match writes.golden, and name the index of the failed operation, 1.
  goldenError('increment of text in a transaction', 'ERAFT_NOT_A_NUMBER', { mentions: [1] })(failedTransaction.error);
  assert.equal((overflow.error as { code: string }).code, 'ERAFT_OUT_OF_RANGE');
  assert.deepEqual(atMaximum.value, { revision: 5, value: Number.MAX_SAFE_INTEGER });
  assert.deepEqual(good.value, { revision: 6 });
});

test('modifying a key or value buffer after the call does not affect the request', async () => {
  const { kv, clock, model } = createFixture();
  // 107 is the letter 'k'.
  const key = new Uint8Array([107]);
  const value = new Uint8Array([1, 2, 3]);
  const put = kv.put(key, value);
  key.fill(0);
  value.fill(0);
  await clock.runUntilIdle();
  await put;
  key.fill(107);
  const read = kv.getEntry(key);
  key.fill(0);
  await clock.runUntilIdle();
  assert.deepEqual(
    model.applied.map((a) => [a.key, a.value]),
    [['k', '\x01\x02\x03']],
  );
  const entry = await read;
  assert.equal(entry?.key[0], 107);
});

test('writes of one turn that exceed the batch size are split into several batches, in order', async () => {
  const { kv, transport, clock, model } = createFixture();
  const value = new Uint8Array(900_000);
  const puts = Array.from({ length: 5 }, (_, i) => kv.put(`k${i}`, value));
  await clock.runUntilIdle();
  await Promise.all(puts);
  assert.deepEqual(
    transport.sent.slice(1).map((frame) => decodeCommands(frameBody(frame)).length),
    [2, 2, 1],
  );
  assert.deepEqual(
    model.applied.map((a) => a.key),
    ['k0', 'k1', 'k2', 'k3', 'k4'],
  );
  // 16 bytes are the frame header.
  for (const frame of transport.sent) assert.ok(frame.length <= LIMITS.batchBytesMax + 16);
});

test('a batch never exceeds the command limit of the server', async () => {
  const { kv, transport, clock } = createFixture();
  // Reconnect with a lower limit. The transaction below counts as four commands: itself and its three operations.
  transport.up({ ...transport.limits, batchCommandsMax: 3 });
  const puts = Array.from({ length: 7 }, (_, i) => kv.put(`k${i}`, ''));
  const tooMany = track(kv.transact([{ delete: 'a' }, { delete: 'b' }, { delete: 'c' }]));
  await clock.runUntilIdle();
  await Promise.all(puts);
  assert.deepEqual(
    transport.sent.slice(1).map((frame) => decodeBatchSummary(frameBody(frame)).headerCount),
    [3, 3, 1],
  );
  assert.equal((tooMany.error as { code: string }).code, 'ERAFT_BATCH_TOO_LARGE');
});

test('a batch holds at most 16 deleteRange commands', async () => {
  const { kv, clock, transport } = createFixture();
  const all = Promise.all(Array.from({ length: 40 }, (_, i) => kv.deleteRange({ prefix: `p${i}-` })));
  await clock.runUntilIdle();
  assert.equal((await all).length, 40);
  const commandCounts = transport.sent.slice(1).map((frame) => decodeBatchSummary(frameBody(frame)).headerCount);
  assert.deepEqual(commandCounts, [16, 16, 8]);
});

test('at the limit on batches in flight, new writes are merged into one batch', async () => {
  const { kv, transport, clock, model } = createFixture();
  void kv.put('first', '');
  await clock.runUntilIdle();
  // Withhold responses, so that the limit of eight batches in flight is reached. Two frames were sent before.
  transport.actionFor = () => 'hold';
  const puts = [];
  for (let i = 0; i < 20; i++) {
    puts.push(kv.put(`k${i}`, ''));
    await clock.runUntilIdle();
  }
  assert.equal(transport.sent.length, 2 + 8, 'eight batches must be in flight');
  transport.actionFor = () => 'respond';
  for (const frame of transport.sent.slice(2)) transport.respondAsync(frame);
  await clock.runUntilIdle();
  await Promise.all(puts);
  const last = transport.sent.at(-1);
  assert.ok(last);
  assert.equal(decodeCommands(frameBody(last)).length, 12, 'the remaining writes must share one batch');
  assert.equal(model.applied.length, 21);
});

test('negative numbers and numbers above 2^32 are encoded exactly', async () => {
  const { kv, transport, clock } = createFixture();
  const numbers = [0, 1, -1, 2 ** 32, -(2 ** 32) - 7, Number.MAX_SAFE_INTEGER, -Number.MAX_SAFE_INTEGER];
  for (const by of numbers) void track(kv.increment(`n${by}`, by));
  await clock.runUntilIdle();
  const frame = transport.sent[1];
  assert.ok(frame);
  assert.equal(frame[0], FRAME.write);
  const commands = decodeCommands(frameBody(frame));
  assert.deepEqual(
    commands.map((c) => [c.kind, c.operands]),
    numbers.map((n) => [COMMAND.increment, { by: n }]),
  );
});

test('deleteRange rejects a missing, empty or misspelled range with a TypeError', async () => {
  const { kv, transport, clock } = createFixture();
  const invalidRanges = [
    {},
    { prefix: undefined },
    { prefix: '' },
    { prefix: '', limit: 3, reverse: true },
    { prefix: '', gte: '' },
    { prefix: '', gt: 'a' },
    { prefix: new Uint8Array(0), lt: 'z' },
    { gt: '' },
    { prefx: 'tmp:' },
    { limit: 3 },
    { gt: 'a', lt: undefined },
  ];
  for (const range of invalidRanges) await assert.rejects(kv.deleteRange(range as { prefix: string }), TypeError);
  await assert.rejects(
    Reflect.apply(kv.deleteRange, kv, [{ prefix: 'a' }, { limit: 1 }]),
    goldenError('limit in the options of deleteRange', TypeError),
  );
  await clock.runUntilIdle();
  assert.equal(transport.sent.length, 0);
});

test('deleteRange encodes its bounds as an inclusive first key and an exclusive end', async () => {
  const { kv, transport, clock } = createFixture();
  void kv.deleteRange({ gt: 'a', lte: 'b', limit: 3, reverse: true });
  void kv.deleteRange({ lt: '' });
  void kv.deleteRange({ gte: '' });
  await clock.runUntilIdle();
  const frame = transport.sent[1];
  assert.ok(frame);
  assert.deepEqual(
    decodeCommands(frameBody(frame)).map((c) => [
      c.flags,
      c.operands,
      Buffer.from(c.key).toString(),
      Buffer.from(c.value).toString(),
    ]),
    [
      // Each row is [flags, operands, first key, end]. Flag 2 means reverse, and an empty end means
      // no upper bound. `lt: ''` matches no key, so it is encoded as an empty range.
      [2, { limit: 3 }, 'a\0', 'b\0'],
      [0, {}, '\0', '\0'],
      [0, {}, '', ''],
    ],
  );
});

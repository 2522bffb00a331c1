// A failed assertion stops the client, and rejects its calls. An exception that escaped would fail the test, as it
// would end an application's process.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { InvariantError, invariant } from '../../../ts/base/invariant.js';
import { KeyValueClient } from '../../../ts/client/key-value-client.js';
import { WritePipeline } from '../../../ts/client/writes/pipeline.js';
import { RequestSequence, type SequencedRequest } from '../../../ts/redis/client/sequence.js';
import { UserClients } from '../../../ts/server/common/user-clients.js';
import { createFixture, type Fixture, track } from './fake-transport.js';
import { errorSummary, fixtureWithSession } from './outcome-helpers.js';

const TIMEOUT_MS = 1_000;
const UNAVAILABLE = new EraftError('ERAFT_UNAVAILABLE', 'the connection was lost');

const failAssertion = (): void => invariant(false, 'a claim of this test');

interface Situation extends Fixture {
  /** Aborts the write that is in flight. */
  readonly controller: AbortController;
  /** The frame of that write. */
  readonly frame: Buffer;
}

type Method = 'enqueue' | 'flush' | 'onBatchResponse' | 'onBatchRejected' | 'onBatchLost' | 'withdrawFromBatch';

/** For each kind of callback, the method in which the assertion fails, and the event that calls it. */
const CASES: Record<string, readonly [Method, (situation: Situation) => unknown]> = {
  'a call': ['enqueue', ({ kv }) => track(kv.put('other', ''))],
  'the end of a turn': ['flush', ({ kv }) => track(kv.put('other', ''))],
  'a response': ['onBatchResponse', ({ transport, frame }) => transport.respondAsync(frame)],
  'an error response': ['onBatchRejected', ({ transport, frame }) => transport.respondWithError(frame, UNAVAILABLE)],
  'a disconnect': ['onBatchLost', ({ transport }) => transport.down(UNAVAILABLE)],
  'a timer': ['withdrawFromBatch', ({ clock }) => clock.advance(TIMEOUT_MS)],
  'an abort listener': ['withdrawFromBatch', ({ controller }) => controller.abort()],
  close: ['withdrawFromBatch', ({ kv, clock }) => Promise.all([kv.close({ timeoutMs: 1 }), clock.advance(1)])],
};

for (const [name, [method, trigger]] of Object.entries(CASES)) {
  test(`an assertion that fails in ${name} rejects the pending and later calls of the client`, async (t) => {
    const fixture = await fixtureWithSession();
    const { kv, transport, clock } = fixture;
    const controller = new AbortController();
    transport.actionFor = () => 'hold';
    const write = track(kv.put('sent', '', { signal: controller.signal, timeoutMs: TIMEOUT_MS }));
    const read = track(kv.get('sent'));
    await clock.runUntilIdle();
    const sentCount = transport.sent.length;

    t.mock.method(WritePipeline.prototype, method, failAssertion);
    await trigger({ ...fixture, controller, frame: transport.sent[0] as Buffer });
    await clock.runUntilIdle();
    assert.deepEqual(errorSummary(write), ['ERAFT_FAILED', 'unknown', false]);
    assert.ok((write.error as Error).cause instanceof InvariantError);
    assert.deepEqual(errorSummary(read), ['ERAFT_FAILED', undefined, false]);

    const later = track(kv.put('later', ''));
    await clock.runUntilIdle();
    assert.deepEqual(errorSummary(later), ['ERAFT_FAILED', 'not-applied', false]);
    assert.deepEqual([transport.closed, transport.sent.length, clock.timerCount], [true, sentCount, 0]);
    await kv.close();
  });
}

test('a write in whose submission an assertion fails is rejected as not applied', async (t) => {
  const { kv } = await fixtureWithSession();
  t.mock.method(WritePipeline.prototype, 'enqueue', failAssertion);
  await assert.rejects(kv.put('k', ''), { code: 'ERAFT_FAILED', outcome: 'not-applied' });
});

test('an assertion that fails in a microtask rejects the Redis request that was about to start', async () => {
  const { kv, clock } = await fixtureWithSession();
  const sequence = new RequestSequence(KeyValueClient.extensionOf(kv));
  const request = (reject: (error: unknown) => void): SequencedRequest => ({
    order: 0,
    deadline: Number.POSITIVE_INFINITY,
    start: () => undefined,
    reject,
  });
  const first = request(assert.ifError);
  sequence.add(first);
  sequence.beginDelay(first);
  const second = track(
    new Promise((_, reject) => {
      const waiting = request(reject);
      sequence.add(waiting);
      waiting.order = first.order; // The injected bug: two requests have the same position in the sequence.
    }),
  );
  sequence.endDelay(first);
  await clock.runUntilIdle();
  assert.deepEqual(errorSummary(second), ['ERAFT_FAILED', 'not-applied', false]);
  await assert.rejects(kv.get('k'), { code: 'ERAFT_FAILED' });
});

test('another exception in a socket handler is not taken for a failed assertion', async (t) => {
  const { kv, transport, clock, model } = await fixtureWithSession();
  transport.actionFor = () => 'hold';
  track(kv.put('k', ''));
  await clock.runUntilIdle();
  t.mock.method(WritePipeline.prototype, 'onBatchResponse', () => assert.fail());
  assert.throws(() => transport.deliver(model.handle(transport.sent[0] as Buffer)), assert.AssertionError);
  assert.equal(transport.closed, false);
});

test('a listener replaces the client of a user after an assertion has failed in it', async (t) => {
  const open = (options: Parameters<typeof createFixture>[0]) => createFixture(options).kv;
  const clients = new UserClients(open, /* memoryBytes */ 0, /* threadCount */ 1, () => []);
  const failed = clients.of(undefined);
  assert.equal(clients.of(undefined), failed);
  t.mock.method(WritePipeline.prototype, 'enqueue', failAssertion);
  await assert.rejects(failed.put('k', ''), { code: 'ERAFT_FAILED' });
  assert.notEqual(clients.of(undefined), failed);
});

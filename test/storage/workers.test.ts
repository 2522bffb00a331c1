// Tests several handles on one storage engine. Each result and response must go to the handle that requested it.
//
// A handle is one JavaScript thread's access to the engine, obtained with the engine's token. Results come from
// applying entries. Responses come from asynchronous calls, and carry the tag (request id) of their call.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { attachStorage } from '../../ts/storage/index.js';
import { GROUP, makeTempDir, putBatch, StorageDriver } from '../support/storage.js';
import { errorWithCode } from './error-matcher.js';

function startAttachedWorker(token: number): Worker {
  return new Worker(new URL('./worker.js', import.meta.url), { workerData: { token, scenario: 'attached' } });
}

test('a worker thread and the main thread each receive only their own results and responses', async (t) => {
  const fixture = await StorageDriver.open({ dir: makeTempDir(t) });
  await fixture.writeAndApply(putBatch({ a: '1' }));
  const walSequence = fixture.submit(putBatch({ b: '2' }));
  await fixture.waitUntil(() => fixture.storage.poll().durableSeq >= walSequence);
  const [first] = await once(startAttachedWorker(fixture.storage.token), 'message');
  assert.deepEqual(first, { results: [2], tags: [5], value: '2' });
  assert.deepEqual(
    fixture.takeResults().map((item) => item.lastIndex),
    [1],
  );
  assert.deepEqual(fixture.takeResponses(), []);
  await fixture.writeAndApply(putBatch({ b: '3' }));
  assert.equal(fixture.getCached('b'), '3');
  await fixture.close();
});

test('when two handles apply overlapping entries, each result is delivered once', async (t) => {
  const fixture = await StorageDriver.open({ dir: makeTempDir(t), inlineBytesMax: 0 });
  await fixture.writeAndApply(putBatch({ a: '1' }));
  fixture.submit(putBatch({ b: '2' }));
  const walSequence = fixture.submit();
  await fixture.waitUntil(() => fixture.storage.poll().durableSeq >= walSequence);
  // Both handles request entry 2. One of them applies it and gets its results, and the other finds it already applied.
  const one = StorageDriver.attach((onProgress) => attachStorage(fixture.storage.token, onProgress));
  const two = StorageDriver.attach((onProgress) => attachStorage(fixture.storage.token, onProgress));
  one.storage.stateMachine.apply(GROUP, 2, true, true);
  two.storage.stateMachine.apply(GROUP, 3, true, true);
  await two.waitUntil(() => two.storage.stateMachine.appliedIndex(GROUP) === 3);
  assert.deepEqual(
    [...one.takeResults(), ...two.takeResults()].map((item) => item.lastIndex),
    [2, 3],
  );
  await one.close();
  two.storage.log.fetch(GROUP, 1, 1, 1000, 9);
  assert.deepEqual(
    (await two.waitForResponses()).map((item) => item.tag),
    [9],
  );
  await fixture.close();
  assert.throws(() => two.storage.stateMachine.appliedIndex(GROUP), errorWithCode('ERAFT_CLOSED'));
  assert.throws(() => attachStorage(fixture.storage.token, () => undefined), errorWithCode('ERAFT_CLOSED'));
  await two.close();
});

test('a closed handle gets no onProgress calls, and the remaining handles see ERAFT_CLOSED when the engine closes', async (t) => {
  const fixture = await StorageDriver.open({ dir: makeTempDir(t) });
  let closed = false;
  let callsAfterClose = 0;
  const other = attachStorage(fixture.storage.token, () => {
    callsAfterClose += closed ? 1 : 0;
  });
  const third = StorageDriver.attach((onProgress) => attachStorage(fixture.storage.token, onProgress));
  for (let n = 0; n < 100; n++) fixture.submit(putBatch({ a: String(n) }));
  closed = true;
  await other.close();
  await fixture.close();
  await third.waitUntil(() => third.storage.poll().failureCode !== 0);
  assert.equal(third.storage.failure()?.code, 'ERAFT_CLOSED');
  assert.equal(callsAfterClose, 0);
});

test('the storage engine stays open when an attached thread exits', async (t) => {
  const dir = makeTempDir(t);
  const fixture = await StorageDriver.open({ dir });
  await fixture.writeAndApply(putBatch({ a: '1' }));
  const walSequence = fixture.submit(putBatch({ b: '2' }));
  await fixture.waitUntil(() => fixture.storage.poll().durableSeq >= walSequence);
  const worker = startAttachedWorker(fixture.storage.token);
  await once(worker, 'exit');
  assert.equal(fixture.getCached('b'), '2');
  await fixture.close();
});

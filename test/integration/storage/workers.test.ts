// Tests several handles on one storage engine. Each result and response must go to the handle that requested it.
//
// A thread attaches with the engine's `token`, a number that identifies the engine.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { attachStorage } from '../../../ts/storage/index.js';
import { GROUP, makeTempDir, putBatch, StorageDriver } from '../../support/storage.js';
import { errorWithCode } from './error-matcher.js';

/**
 * Starts a thread that applies entry 2, fetches it from the log with tag 5 and reads key `b`. It then reports the
 * `lastIndex` of its results, the tags of its responses, and the value.
 */
function startAttachedWorker(token: number): Worker {
  return new Worker(new URL('./worker.js', import.meta.url), { workerData: { token, scenario: 'attached' } });
}

test('a worker thread and the main thread each receive only their own results and responses', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  await driver.writeAndApply(putBatch({ a: '1' }));
  const walSequence = driver.submit(putBatch({ b: '2' }));
  await driver.waitUntil(() => driver.storage.poll().durableSeq >= walSequence);
  const [report] = await once(startAttachedWorker(driver.storage.token), 'message');
  assert.deepEqual(report, { results: [2], tags: [5], value: '2' });
  assert.deepEqual(
    driver.takeResults().map((item) => item.lastIndex),
    [1],
  );
  assert.deepEqual(driver.takeResponses(), []);
  await driver.writeAndApply(putBatch({ b: '3' }));
  assert.equal(driver.getCached('b'), '3');
  await driver.close();
});

test('when two handles apply overlapping entries, each result is delivered once', async (t) => {
  // With `inlineBytesMax: 0`, all entries are applied on the background thread.
  const driver = await StorageDriver.open({ dir: makeTempDir(t), inlineBytesMax: 0 });
  await driver.writeAndApply(putBatch({ a: '1' }));
  driver.submit(putBatch({ b: '2' }));
  // Entry 3 has no commands.
  const walSequence = driver.submit();
  await driver.waitUntil(() => driver.storage.poll().durableSeq >= walSequence);
  // Both handles request entry 2. One of them applies it and gets its results, and the other finds it already applied.
  const one = StorageDriver.attach((onProgress) => attachStorage(driver.storage.token, onProgress));
  const two = StorageDriver.attach((onProgress) => attachStorage(driver.storage.token, onProgress));
  one.storage.stateMachine.apply(GROUP, 2, /* wantResults */ true, /* isUrgent */ true);
  two.storage.stateMachine.apply(GROUP, 3, /* wantResults */ true, /* isUrgent */ true);
  await two.waitUntil(() => two.storage.stateMachine.appliedIndex(GROUP) === 3);
  assert.deepEqual(
    [...one.takeResults(), ...two.takeResults()].map((item) => item.lastIndex),
    [2, 3],
  );
  await one.close();
  two.storage.log.fetch(GROUP, /* from */ 1, /* to */ 1, /* maxBytes */ 1000, /* tag */ 9);
  assert.deepEqual(
    (await two.waitForResponses()).map((item) => item.tag),
    [9],
  );
  await driver.close();
  assert.throws(() => two.storage.stateMachine.appliedIndex(GROUP), errorWithCode('ERAFT_CLOSED'));
  assert.throws(() => attachStorage(driver.storage.token, () => undefined), errorWithCode('ERAFT_CLOSED'));
  await two.close();
});

test('a closed handle gets no onProgress calls, and the remaining handles see ERAFT_CLOSED when the engine closes', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  let closed = false;
  let callsAfterClose = 0;
  const other = attachStorage(driver.storage.token, () => {
    callsAfterClose += closed ? 1 : 0;
  });
  const third = StorageDriver.attach((onProgress) => attachStorage(driver.storage.token, onProgress));
  for (let n = 0; n < 100; n++) driver.submit(putBatch({ a: String(n) }));
  closed = true;
  await other.close();
  await driver.close();
  await third.waitUntil(() => third.storage.poll().hasFailed);
  assert.equal(third.storage.failure()?.code, 'ERAFT_CLOSED');
  assert.equal(callsAfterClose, 0);
});

test('the storage engine stays open when an attached thread exits', async (t) => {
  const dir = makeTempDir(t);
  const driver = await StorageDriver.open({ dir });
  await driver.writeAndApply(putBatch({ a: '1' }));
  const walSequence = driver.submit(putBatch({ b: '2' }));
  await driver.waitUntil(() => driver.storage.poll().durableSeq >= walSequence);
  const worker = startAttachedWorker(driver.storage.token);
  await once(worker, 'exit');
  assert.equal(driver.getCached('b'), '2');
  await driver.close();
});

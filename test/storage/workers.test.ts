// Tests several handles on one storage engine. Each result and response must go to the handle that requested it.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { attachStorage } from '../../ts/storage/index.js';
import { folder, GROUP, Held, puts } from '../support/storage.js';
import { refused } from './refused.js';

function attach(token: number): Worker {
  return new Worker(new URL('./worker.js', import.meta.url), { workerData: { token, how: 'attached' } });
}

test('a worker thread and the main thread each receive only their own results and responses', async (t) => {
  const held = await Held.open({ dir: folder(t) });
  await held.write(puts({ a: '1' }));
  const ticket = held.submit(puts({ b: '2' }));
  await held.until(() => held.storage.poll().durableSeq >= ticket);
  const [first] = await once(attach(held.storage.token), 'message');
  assert.deepEqual(first, { results: [2], tags: [5], value: '2' });
  assert.deepEqual(
    held.results().map((each) => each.index),
    [1],
  );
  assert.deepEqual(held.answers(), []);
  await held.write(puts({ b: '3' }));
  assert.equal(held.peek('b'), '3');
  await held.close();
});

test('when two handles apply overlapping entries, each result is delivered once', async (t) => {
  const held = await Held.open({ dir: folder(t), inlineBytesMax: 0 });
  await held.write(puts({ a: '1' }));
  held.submit(puts({ b: '2' }));
  const ticket = held.submit();
  await held.until(() => held.storage.poll().durableSeq >= ticket);
  // Both handles request entry 2. One of them applies it and gets its results, and the other finds it already applied.
  const one = Held.of((onProgress) => attachStorage(held.storage.token, onProgress));
  const two = Held.of((onProgress) => attachStorage(held.storage.token, onProgress));
  one.storage.stateMachine.apply(GROUP, 2, true, true);
  two.storage.stateMachine.apply(GROUP, 3, true, true);
  await two.until(() => two.storage.stateMachine.appliedIndex(GROUP) === 3);
  assert.deepEqual(
    [...one.results(), ...two.results()].map((each) => each.index),
    [2, 3],
  );
  await one.close();
  two.storage.log.fetch(GROUP, 1, 1, 1000, 9);
  assert.deepEqual(
    (await two.nextAnswers()).map((each) => each.tag),
    [9],
  );
  await held.close();
  assert.throws(() => two.storage.stateMachine.appliedIndex(GROUP), refused('ERAFT_CLOSED'));
  assert.throws(() => attachStorage(held.storage.token, () => undefined), refused('ERAFT_CLOSED'));
  await two.close();
});

test('a closed handle gets no onProgress calls, and the remaining handles see ERAFT_CLOSED when the engine closes', async (t) => {
  const held = await Held.open({ dir: folder(t) });
  let closed = false;
  let late = 0;
  const other = attachStorage(held.storage.token, () => {
    late += closed ? 1 : 0;
  });
  const third = Held.of((onProgress) => attachStorage(held.storage.token, onProgress));
  for (let n = 0; n < 100; n++) held.submit(puts({ a: String(n) }));
  closed = true;
  await other.close();
  await held.close();
  await third.until(() => third.storage.poll().failureCode !== 0);
  assert.equal(third.storage.failure()?.code, 'ERAFT_CLOSED');
  assert.equal(late, 0);
});

test('the storage engine stays open when an attached thread exits', async (t) => {
  const dir = folder(t);
  const held = await Held.open({ dir });
  await held.write(puts({ a: '1' }));
  const ticket = held.submit(puts({ b: '2' }));
  await held.until(() => held.storage.poll().durableSeq >= ticket);
  const worker = attach(held.storage.token);
  await once(worker, 'exit');
  assert.equal(held.peek('b'), '2');
  await held.close();
});

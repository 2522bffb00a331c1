// A worker thread for the storage tests. It either attaches to its parent's storage engine or opens its own.
import { parentPort, workerData } from 'node:worker_threads';
import { attachStorage } from '../../../ts/storage/index.js';
import { GROUP, putBatch, StorageDriver } from '../../support/storage.js';

const { dir, scenario, token } = workerData as { dir?: string; scenario: string; token?: number };

if (token !== undefined) {
  // The token identifies the parent's storage engine. This thread applies entry 2, fetches it from the log with tag 5,
  // and reports the results and responses that it received.
  const driver = StorageDriver.attach((onProgress) => attachStorage(token, onProgress));
  driver.storage.stateMachine.apply(GROUP, /* to */ 2, /* wantResults */ true, /* isUrgent */ true);
  await driver.waitUntil(
    () => driver.storage.stateMachine.appliedIndex(GROUP) >= 2 && driver.storage.poll().resultsBytes > 0,
  );
  driver.storage.log.fetch(GROUP, /* from */ 2, /* to */ 2, /* maxBytes */ 1 << 20, /* tag */ 5);
  const responses = await driver.waitForResponses();
  const report = {
    results: driver.takeResults().map((item) => item.lastIndex),
    tags: responses.map((item) => item.tag),
    value: driver.getCached('b'),
  };
  await driver.close();
  parentPort?.postMessage(report);
} else {
  const driver = await StorageDriver.open({ dir: dir ?? '', inlineBytesMax: 0 });
  for (let n = 0; n < 100; n++) driver.submit(putBatch({ [`key-${n}`]: 'x'.repeat(1000) }));
  await driver.waitUntil(() => driver.storage.poll().durableSeq > 0);
  driver.storage.stateMachine.apply(GROUP, /* to */ 1, /* wantResults */ true, /* isUrgent */ true);
  if (scenario === 'exit') process.exit(7);
  parentPort?.postMessage('open');
  setInterval(() => undefined, 60_000); // Keeps the thread alive until it is terminated.
}

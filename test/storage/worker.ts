// A worker thread for the storage tests. It either attaches to its parent's storage engine or opens its own.
import { parentPort, workerData } from 'node:worker_threads';
import { attachStorage } from '../../ts/storage/index.js';
import { GROUP, Held, puts } from '../support/storage.js';

const { dir, how, token } = workerData as { dir?: string; how: string; token?: number };

if (token !== undefined) {
  // Attached mode: applies the parent's entries, reads, and reports the results and responses that this thread
  // received.
  const held = Held.of((onProgress) => attachStorage(token, onProgress));
  held.storage.stateMachine.apply(GROUP, 2, true, true);
  await held.until(() => held.storage.stateMachine.appliedIndex(GROUP) >= 2 && held.storage.poll().resultsBytes > 0);
  held.storage.log.fetch(GROUP, 2, 2, 1 << 20, 5);
  const answers = await held.nextAnswers();
  const report = {
    results: held.results().map((each) => each.index),
    tags: answers.map((each) => each.tag),
    value: held.peek('b'),
  };
  await held.close();
  parentPort?.postMessage(report);
} else {
  const held = await Held.open({ dir: dir ?? '', inlineBytesMax: 0 });
  for (let n = 0; n < 100; n++) held.submit(puts({ [`key-${n}`]: 'x'.repeat(1000) }));
  await held.until(() => held.storage.poll().durableSeq > 0);
  held.storage.stateMachine.apply(GROUP, 1, true, true);
  if (how === 'exit') process.exit(7);
  parentPort?.postMessage('open');
  setInterval(() => undefined, 60_000); // Keeps the thread alive until it is terminated.
}

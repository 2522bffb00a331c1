// The child process of lifecycle.test.ts. It opens the storage engine, and then exits in the way that its `scenario`
// argument selects.
import { Worker } from 'node:worker_threads';
import { GROUP, putBatch, StorageDriver } from '../../support/storage.js';

const [, , dir = '', scenario = ''] = process.argv;

function printLine(line: string): void {
  process.stdout.write(`${line}\n`);
}

/** Opens the storage engine and starts work on every thread: WAL writes, apply, reads and a flush. */
async function openBusyStorage(): Promise<StorageDriver> {
  // `inlineBytesMax: 0` makes a background thread apply all entries.
  const driver = await StorageDriver.open({ dir, inlineBytesMax: 0 });
  for (let n = 0; n < 200; n++) driver.submit(putBatch({ [`key-${n}`]: 'x'.repeat(1000) }));
  // Wait until the first WAL write is durable.
  await driver.waitUntil(() => driver.storage.poll().durableSeq > 0);
  driver.storage.stateMachine.apply(GROUP, /* to */ 1, /* wantResults */ true, /* isUrgent */ true);
  driver.storage.log.fetch(GROUP, /* from */ 1, /* to */ 100, /* maxBytes */ 1 << 20, /* tag */ 1);
  driver.storage.stateMachine.flush();
  return driver;
}

switch (scenario) {
  case 'exit': {
    await openBusyStorage();
    printLine('open');
    process.exit(0);
    break;
  }
  case 'exit-opening': {
    void StorageDriver.open({ dir });
    printLine('open');
    setImmediate(() => process.exit(0)); // Exits while another thread is initializing the data directory.
    break;
  }
  case 'exit-closing': {
    void (await openBusyStorage()).close();
    printLine('open');
    setImmediate(() => process.exit(0));
    break;
  }
  case 'idle': {
    await openBusyStorage(); // No call is pending after this, so the process must exit on its own.
    printLine('open');
    break;
  }
  case 'worker-exit': {
    await StorageDriver.open({ dir: `${dir}/main` });
    const worker = new Worker(new URL('./worker.js', import.meta.url), {
      workerData: { dir: `${dir}/worker`, scenario: 'exit' },
    });
    worker.once('exit', (code) => {
      printLine(`worker ${code}`);
      process.exit(0);
    });
    break;
  }
  // In its 'stay' scenario, the worker opens the storage, posts a message and keeps running.
  case 'worker-terminated': {
    const worker = new Worker(new URL('./worker.js', import.meta.url), { workerData: { dir, scenario: 'stay' } });
    worker.once('message', async () => {
      await worker.terminate();
      const driver = await StorageDriver.open({ dir }); // Terminating the worker has released the directory lock.
      printLine(`reopened ${driver.lastIndex > 0}`);
      process.exit(0);
    });
    break;
  }
  case 'exit-with-worker': {
    const worker = new Worker(new URL('./worker.js', import.meta.url), { workerData: { dir, scenario: 'stay' } });
    worker.once('message', () => {
      printLine('open');
      process.exit(0);
    });
    break;
  }
  // Holds the directory lock until the parent writes to stdin.
  case 'hold': {
    const driver = await StorageDriver.open({ dir });
    printLine(`held ${process.pid}`);
    process.stdin.once('data', () => void driver.close().then(() => process.exit(0)));
    break;
  }
  default:
    throw new Error(`unknown: ${scenario}`);
}

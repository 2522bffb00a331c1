// The child process of `StoreChildProcess`. Usage: `node store-child.js <scenario> <data directory>`.
import { Worker } from 'node:worker_threads';
import { EraftError, Store } from '../../ts/index.js';

const [scenario = '', dir = ''] = process.argv.slice(2);

function printLine(line: string): void {
  process.stdout.write(`${line}\n`);
}

const scenarios: Readonly<Record<string, () => Promise<void>>> = {
  /** Opens a store, writes once and leaves the store open. The process must still exit by itself. */
  async idle() {
    const store = await Store.open({ dir });
    await store.put('idle', '1');
    printLine('written');
  },

  /** Awaits `ready`, a write and `close`. These calls alone must keep the process alive. */
  async waits() {
    const store = await Store.open({ dir });
    await store.ready();
    printLine(String((await store.put('waits', '1')).revision > 0));
    await store.close();
    printLine('closed');
  },

  /**
   * Calls `process.exit` with an open store and writes in flight. The arbitrary exit code shows that this call ended
   * the process.
   */
  async exits() {
    const store = await Store.open({ dir });
    for (let n = 0; n < 100; n += 1) void store.put(`exit${n}`, 'x'.repeat(1000));
    await store.put('last', '1');
    for (let n = 0; n < 100; n += 1) void store.put(`late${n}`, 'x'.repeat(1000));
    process.exit(7);
  },

  /** Writes until the process is killed. Prints `n` once the three writes of iteration `n` are acknowledged. */
  async writes() {
    const store = await Store.open({ dir });
    for (let n = 1; ; n += 1) {
      const writes = [store.put(`k${n}`, `v${n}`), store.increment('count'), store.append('log', '.')];
      await Promise.all(writes);
      printLine(String(n));
    }
  },

  /** Keeps the data directory open until the process is killed. */
  async holds() {
    await Store.open({ dir });
    printLine('open');
    setInterval(() => undefined, 1000);
  },

  /** Opens the data directory. A worker thread then runs the `tries` scenario on the same directory. */
  async threads() {
    const store = await Store.open({ dir });
    const worker = new Worker(new URL(import.meta.url), { argv: ['tries', dir], stdout: false });
    await new Promise((resolve) => worker.on('exit', resolve));
    await store.close();
  },

  /**
   * Uses a logger and event listeners that throw. The exceptions must surface as uncaught, and the store must keep
   * working.
   */
  async throws() {
    const thrown = new Set<string>();
    process.on('uncaughtException', ({ message }) => thrown.add(message));
    const throwing = (message: string) => (): never => {
      throw new Error(message);
    };
    const throwingLog = throwing('logger');
    const store = await Store.open({
      dir,
      logger: { debug: throwingLog, info: throwingLog, warn: throwingLog, error: throwingLog },
    });
    store.on('leader', throwing('listener')).on('state', throwing('listener'));
    await store.put('a', '1');
    await store.close();
    printLine([...thrown].sort().join());
  },

  /** Tries to open the data directory, and prints 'opened' or the error code. */
  async tries() {
    const result = await Store.open({ dir }).then(
      () => 'opened',
      (error: unknown) => (EraftError.is(error) ? error.code : String(error)),
    );
    printLine(result);
  },
};

await scenarios[scenario]?.();

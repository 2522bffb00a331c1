// Tests each way in which the owner of a shared directory can exit while another process is using it.
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import cluster from 'node:cluster';
import { type EventEmitter, once } from 'node:events';
import { setImmediate } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { Worker } from 'node:worker_threads';
import { storeTest } from '../../support/stores.js';

/** Opens the shared directory, increments the key `opened`, and sends a message that says whether it is the owner. */
const CHILD_PROGRAM = fileURLToPath(new URL('./shared-child.js', import.meta.url));
const WRITERS = 20;

/** For each way to exit, a function that starts the owner. It returns the owner and a function that makes it exit. */
const OWNER_EXITS: Record<string, (dir: string) => [owner: EventEmitter, stop: () => unknown]> = {
  'is killed': (dir) => {
    const child = fork(CHILD_PROGRAM, [dir]);
    return [child, () => child.kill('SIGKILL')];
  },
  'exits normally': (dir) => {
    const child = fork(CHILD_PROGRAM, [dir]);
    return [child, () => child.connected && child.disconnect()];
  },
  'is a node:cluster worker and is killed': (dir) => {
    cluster.setupPrimary({ exec: CHILD_PROGRAM, args: [dir] });
    const worker = cluster.fork();
    return [worker, () => worker.process.kill('SIGKILL')];
  },
  'is a thread and is terminated': (dir) => {
    const worker = new Worker(CHILD_PROGRAM, { argv: [dir] });
    return [worker, () => worker.terminate()];
  },
};

for (const [description, start] of Object.entries(OWNER_EXITS)) {
  storeTest(
    `writes are applied once, and watches and locks survive, when the owner ${description}`,
    async (open, dir) => {
      const [owner, stop] = start(dir);
      using _ = { [Symbol.dispose]: stop };
      assert.equal((await once(owner, 'message'))[0], true);
      const exit = once(owner, 'exit');
      const store = await open({ shared: true });
      const lock = await store.lock('lock', { ttlMs: 60_000 });
      // Waits until `lock` is released.
      const nextLock = store.lock('lock', { ttlMs: 60_000 });
      const changes = store.as('utf8', 'utf8').watch({ key: 'n' });
      const watchedValues: number[] = [];
      const watch = async (): Promise<void> => {
        for await (const change of changes) {
          // The key is deleted after the last write, to end this loop.
          if (change.type !== 'put') return;
          // Ends the owner after 200 increments, while more are in flight.
          if (watchedValues.push(Number(change.value)) === 200) stop();
        }
      };
      const returnedValues: number[] = [];
      const writeUntilOwner = async (delayTurns: number): Promise<void> => {
        while (!store.ownsDirectory) {
          // Staggers the writers, so that several batches are in flight.
          for (let i = 0; i < delayTurns; i++) await setImmediate();
          returnedValues.push((await store.increment('n')).value);
        }
      };
      const writing = Promise.all(Array.from({ length: WRITERS }, (_, i) => writeUntilOwner(i)));
      await Promise.all([watch(), writing.then(() => store.delete('n')), exit]);
      const expected = returnedValues.map((_, i) => i + 1);
      assert.deepEqual([returnedValues.sort((a, b) => a - b), watchedValues], [expected, expected]);
      // The lock is still held: its `lost` signal has not fired, and the holder has the same fencing token.
      assert.deepEqual([lock.lost.aborted, (await store.holder('lock'))?.token], [false, lock.token]);
      await lock.release();
      assert.ok((await nextLock).token > lock.token);
    },
  );
}

storeTest(
  'of several processes that start together, exactly one becomes the owner, and all exit normally',
  async (open, dir) => {
    const children = Array.from({ length: 4 }, () => fork(CHILD_PROGRAM, [dir]));
    const exits = Promise.all(children.map(async (child) => (await once(child, 'exit'))[0]));
    const isOwner = await Promise.all(children.map(async (child) => (await once(child, 'message'))[0]));
    for (const child of children) child.disconnect();
    assert.deepEqual(
      [isOwner.sort(), await exits],
      [
        [false, false, false, true],
        [0, 0, 0, 0],
      ],
    );
    // Each of the four children has incremented the key once.
    assert.equal((await (await open()).increment('opened')).value, 5);
  },
);

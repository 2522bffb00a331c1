// Tests each way in which the owner of a shared directory can exit while another process is using it.
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import cluster from 'node:cluster';
import { type EventEmitter, once } from 'node:events';
import { setImmediate } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { Worker } from 'node:worker_threads';
import { storesTest } from '../support/stores.js';

const SHARER = fileURLToPath(new URL('./sharer.js', import.meta.url));
const WRITERS = 20;

const ENDS: Record<string, (dir: string) => [sharer: EventEmitter, end: () => unknown]> = {
  'is killed': (dir) => {
    const child = fork(SHARER, [dir]);
    return [child, () => child.kill('SIGKILL')];
  },
  'exits normally': (dir) => {
    const child = fork(SHARER, [dir]);
    return [child, () => child.connected && child.disconnect()];
  },
  'is a node:cluster worker and is killed': (dir) => {
    cluster.setupPrimary({ exec: SHARER, args: [dir] });
    const worker = cluster.fork();
    return [worker, () => worker.process.kill('SIGKILL')];
  },
  'is a thread and is terminated': (dir) => {
    const worker = new Worker(SHARER, { argv: [dir] });
    return [worker, () => worker.terminate()];
  },
};

for (const [how, start] of Object.entries(ENDS)) {
  storesTest(`writes are applied once, and watches and locks survive, when the owner ${how}`, async (open, dir) => {
    const [holder, end] = start(dir);
    using _ = { [Symbol.dispose]: end };
    assert.equal((await once(holder, 'message'))[0], true);
    const exit = once(holder, 'exit');
    const store = await open({ shared: true });
    const held = await store.lock('lock', { ttlMs: 60_000 });
    const next = store.lock('lock', { ttlMs: 60_000 });
    const changes = store.as('utf8', 'utf8').watch({ key: 'n' });
    const seen: number[] = [];
    const watch = async (): Promise<void> => {
      for await (const change of changes) {
        if (change.type !== 'put') return;
        if (seen.push(Number(change.value)) === 200) end();
      }
    };
    const told: number[] = [];
    const write = async (turns: number): Promise<void> => {
      while (!store.ownsDirectory) {
        // Staggers the writers, so that several batches are in flight.
        for (let i = 0; i < turns; i++) await setImmediate();
        told.push((await store.increment('n')).value);
      }
    };
    const writing = Promise.all(Array.from({ length: WRITERS }, (_, i) => write(i)));
    await Promise.all([watch(), writing.then(() => store.delete('n')), exit]);
    const each = told.map((_, i) => i + 1);
    assert.deepEqual([told.sort((a, b) => a - b), seen], [each, each]);
    assert.deepEqual([held.lost.aborted, (await store.holder('lock'))?.token], [false, held.token]);
    await held.release();
    assert.ok((await next).token > held.token);
  });
}

storesTest('of several processes that start together, exactly one becomes the owner, and all exit normally', async (open, dir) => {
  const children = Array.from({ length: 4 }, () => fork(SHARER, [dir]));
  const exits = Promise.all(children.map(async (child) => (await once(child, 'exit'))[0]));
  const holds = await Promise.all(children.map(async (child) => (await once(child, 'message'))[0]));
  for (const child of children) child.disconnect();
  assert.deepEqual(
    [holds.sort(), await exits],
    [
      [false, false, false, true],
      [0, 0, 0, 0],
    ],
  );
  assert.equal((await (await open()).increment('opened')).value, 5);
});

// Tests how a store interacts with its process: when the process exits, and which data survives an exit or a kill.
//
// The first argument of `StoreChildProcess` names a scenario of test/support/store-child.ts.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Store } from '../../../ts/index.js';
import { StoreChildProcess, TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';

describe('a store in a process', { timeout: TEST_TIMEOUT_MS }, () => {
  test('an idle store lets the process exit', () =>
    withTempDir(async (dir) => {
      const child = new StoreChildProcess('idle', dir);
      assert.equal(await child.firstLine(), 'written');
      assert.deepEqual(await child.exit(), { code: 0, signal: null });
      await using store = await Store.open({ dir });
      assert.equal(await store.as('utf8', 'utf8').get('idle'), '1');
    }));

  test('a pending open(), ready(), write or close() keeps the process alive', () =>
    withTempDir(async (dir) => {
      const child = new StoreChildProcess('waits', dir);
      const lines: string[] = [];
      for await (const line of child.lines()) lines.push(line);
      // The child prints 'true' after a successful write, and 'closed' after close().
      assert.deepEqual(lines, ['true', 'closed']);
      assert.deepEqual(await child.exit(), { code: 0, signal: null });
    }));

  test('process.exit() with calls in flight exits cleanly and loses no acknowledged write', () =>
    withTempDir(async (dir) => {
      const child = new StoreChildProcess('exits', dir);
      // The child starts 100 writes of 1,000 bytes (exit0 to exit99), awaits a write to 'last', starts more writes, and
      // calls process.exit(7).
      assert.deepEqual(await child.exit(), { code: 7, signal: null });
      await using store = await Store.open({ dir });
      assert.ok(await store.has('last'));
      assert.equal((await store.getEntry('exit99'))?.value.length, 1000);
    }));

  test('after SIGKILL under load, every acknowledged write is applied exactly once', () =>
    withTempDir(async (dir) => {
      let acknowledged = 0;
      for (let round = 1; round <= 3; round += 1) {
        // In step n, the child puts `k<n>`, increments 'count' and appends one byte to 'log'. Once all three are
        // acknowledged, it prints n.
        const child = new StoreChildProcess('writes', dir);
        let acknowledgedInRound = 0;
        for await (const line of child.lines()) {
          acknowledgedInRound = Number(line);
          if (acknowledgedInRound === 200) child.kill();
        }
        assert.equal((await child.exit()).signal, 'SIGKILL');
        assert.ok(acknowledgedInRound >= 200);
        acknowledged += acknowledgedInRound;
        await using store = await Store.open({ dir });
        const kv = store.as('utf8', 'utf8');
        for (let n = 1; n <= acknowledgedInRound; n += 1) assert.equal(await kv.get(`k${n}`), `v${n}`);
        // Each kill, one per round, may have left one step applied but not acknowledged.
        const count = Number(await kv.get('count'));
        assert.ok(count >= acknowledged && count <= acknowledged + round, `${count} of ${acknowledged}`);
        const appendCount = (await kv.get('log'))?.length ?? 0;
        assert.ok(
          appendCount >= acknowledged && appendCount <= acknowledged + round,
          `${appendCount} of ${acknowledged}`,
        );
      }
    }));

  test('an exception from the logger or a listener does not stop the node', () =>
    withTempDir(async (dir) => {
      const child = new StoreChildProcess('throws', dir);
      // The child prints the sources of the uncaught exceptions that it saw. The listener may never have been called.
      assert.match(await child.firstLine(), /^(listener,)?logger$/);
      assert.deepEqual(await child.exit(), { code: 0, signal: null });
    }));

  test('an open data directory is locked against other processes, threads and stores', () =>
    withTempDir(async (dir) => {
      const lockHolder = new StoreChildProcess('holds', dir);
      await lockHolder.firstLine();
      await assert.rejects(Store.open({ dir }), (error: { code?: string; message?: string }) => {
        assert.equal(error.code, 'ERAFT_DATA_LOCKED');
        assert.match(error.message ?? '', new RegExp(`${lockHolder.process.pid}`));
        return true;
      });
      lockHolder.kill();
      await lockHolder.exit();
      const store = await Store.open({ dir });
      await assert.rejects(Store.open({ dir }), { code: 'ERAFT_DATA_LOCKED' });
      assert.equal(await new StoreChildProcess('tries', dir).firstLine(), 'ERAFT_DATA_LOCKED');
      await store.close();
      // This child opens the directory, and then tries to open it again from a worker thread.
      const childWithWorker = new StoreChildProcess('threads', dir);
      assert.equal(await childWithWorker.firstLine(), 'ERAFT_DATA_LOCKED');
      assert.deepEqual(await childWithWorker.exit(), { code: 0, signal: null });
      await (await Store.open({ dir })).close();
    }));
});

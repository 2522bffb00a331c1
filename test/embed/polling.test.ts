// A store that polls (`pollMicros`), in a real event loop.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Store } from '../../ts/index.js';
import { TEST_MS, withFolder } from '../support/directories.js';

describe('polling', { timeout: TEST_MS }, () => {
  test('it is off unless asked for; when on, it is counted, and ends by itself', () =>
    withFolder(async (dir) => {
      {
        await using store = await Store.open({ dir });
        for (let i = 0; i < 100; i++) await store.put('a', 'b');
        assert.equal((await store.metrics()).polledSeconds, 0);
      }
      await using store = await Store.open({ dir, storage: { pollMicros: 10_000 } });
      while ((await store.metrics()).polledSeconds === 0) {
        // Polling starts after several requests in quick succession. A timer between them would be late under load.
        for (let i = 0; i < 50; i++) await store.getEntry('a'); // needs a turn, and no disk
        await new Promise((resolve) => setTimeout(resolve, 1));
      }
      const isAwake = (): boolean => process.getActiveResourcesInfo().includes('Immediate');
      while (isAwake()) await new Promise((resolve) => setTimeout(resolve, 1));
    }));

  test('a time that would keep a processor busy for nothing is refused', () =>
    withFolder(async (dir) => {
      for (const pollMicros of [10_001, -1, 0.5, Number.NaN, '1000' as never]) {
        const message = /\bpollMicros\b.*\b0\b.*\b10000\b/;
        await assert.rejects(Store.open({ dir, storage: { pollMicros } }), { code: 'ERAFT_CONFIG', message });
      }
      await assert.rejects(Store.open({ dir, storage: { cacheBytes: '1' as never } }), { code: 'ERAFT_CONFIG' });
      await assert.rejects(Store.open({ dir, storage: { directIo: 1 as never } }), { code: 'ERAFT_CONFIG' });
    }));
});

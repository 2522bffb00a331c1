import { type TestContext, type TestOptions, test } from 'node:test';
import type { StoreEnvironment } from '../../ts/embed/store.js';
import { Store, type StoreOptions } from '../../ts/index.js';
import { TEST_TIMEOUT_MS, withTempDir } from './directories.js';

export type OpenStore = (options?: Partial<StoreOptions>, environment?: StoreEnvironment) => Promise<Store>;

/**
 * Registers a test with a temporary data directory. All stores that the test opens with `open` are closed afterwards.
 */
export function storeTest(
  name: string,
  body: (open: OpenStore, dir: string, t: TestContext) => Promise<void>,
  testOptions: TestOptions = {},
): void {
  test(name, { timeout: TEST_TIMEOUT_MS, ...testOptions }, (t) =>
    withTempDir(async (dir) => {
      const stores: Store[] = [];
      const open: OpenStore = async (options, environment) => {
        const store = await Store.open({ dir, timeoutMs: 30_000, ...options }, environment);
        stores.push(store);
        return store;
      };
      try {
        await body(open, dir, t);
      } finally {
        await Promise.all(stores.map((store) => store.close()));
      }
    }),
  );
}

// A watch starts at its call, so the client's later writes must not overtake the command that starts it.
import assert from 'node:assert/strict';
import type { Store } from '../../../ts/index.js';
import { storeTest } from '../../support/stores.js';

const EARLIER_WRITES: Record<string, (store: Store) => Promise<unknown>> = {
  'range deletion': (store) => store.deleteRange({ prefix: 'job/', lt: 'job/5' }),
  'cross-shard transaction': (store) => store.transact([{ delete: 'job/' }, { delete: 'z' }]),
};

for (const [name, write] of Object.entries(EARLIER_WRITES)) {
  storeTest(`a watch that starts during a ${name} on its first key sees all later writes`, async (open) => {
    const store = await open();
    await store.cluster.split('m');
    await store.put('z', ''); // fetches the shard map
    const earlier = write(store);
    const watch = store.as('utf8', 'utf8').watch({ prefix: 'job/' });
    await Promise.all([earlier, store.put('job/8', '')]);
    await store.put('job/', 'last');
    for await (const change of watch) if (change.type === 'put') return assert.equal(change.key, 'job/8');
  });
}

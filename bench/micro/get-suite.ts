// Microbenchmarks of reads from an embedded standalone store, with one hot key and one caller.
import { Store } from '../../ts/embed/store.js';
import { VALUE } from './batches.js';
import type { Suite } from './suite.js';

const KEY = 'hot';

export const getSuite: Suite = {
  name: 'get',
  async open(dir) {
    const store = await Store.open({ dir });
    await store.ready();
    await store.put(KEY, VALUE);
    return {
      cases: [
        { name: 'store.get(), awaited', unit: 'get', unitsPerCall: 1, asyncCall: () => store.get(KEY) },
        {
          name: 'store.get(), stale, awaited',
          unit: 'get',
          unitsPerCall: 1,
          asyncCall: () => store.get(KEY, { consistency: 'stale' }),
        },
        { name: 'store.getCached()', unit: 'get', unitsPerCall: 1, call: () => store.getCached(KEY) },
      ],
      close: () => store.close(),
    };
  },
};

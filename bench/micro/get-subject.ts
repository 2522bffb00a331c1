// Microbenchmarks of reads from an embedded standalone store, with one hot key and one caller.
import { Store } from '../../ts/embed/store.js';
import { VALUE } from './batches.js';
import type { Subject } from './work.js';

const KEY = 'hot';

export const get: Subject = {
  name: 'get',
  async open(folder) {
    const store = await Store.open({ dir: folder });
    await store.ready();
    await store.put(KEY, VALUE);
    return {
      works: [
        { name: 'store.get(), awaited', unit: 'get', perCall: 1, awaited: () => store.get(KEY) },
        {
          name: 'store.get(), stale, awaited',
          unit: 'get',
          perCall: 1,
          awaited: () => store.get(KEY, { consistency: 'stale' }),
        },
        { name: 'store.getCached()', unit: 'get', perCall: 1, call: () => store.getCached(KEY) },
      ],
      close: () => store.close(),
    };
  },
};

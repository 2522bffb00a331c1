// Several shards at one moment, in real time.
import { EraftLevel } from '../../ts/adapters/level.js';
import { checkStairs, climb, many, scanned, THREE } from '../scenarios/shards/moments.js';
import { storesTest } from './stores.js';

storesTest('a shared store and Level read several shards at one moment', async (open, dir) => {
  const holder = await open({ dir, shared: true });
  const other = await open({ dir, shared: true });
  const kv = other.as('utf8', 'utf8');
  for (const key of ['2', '3']) await holder.cluster.split(key);
  await climb(kv);
  const level = new EraftLevel(other, { prefix: '' });
  let isWriting = true;
  const writer = (async () => {
    while (isWriting) await climb(holder.as('utf8', 'utf8'));
  })();
  try {
    for (let i = 0; i < 20; i++)
      for (const values of await Promise.all([many(kv), scanned(kv), level.getMany(THREE)])) checkStairs(values);
  } finally {
    isWriting = false;
    await writer;
    await level.close();
  }
});

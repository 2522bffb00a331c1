// Prints how many bytes a client's `put` and `get` each promote to V8's old generation. gc-promotion.test.ts runs this
// in its own process, because node:test tracks every promise, which would distort the result. The arguments are a data
// directory and the limit on promoted bytes per call.
import { setImmediate } from 'node:timers/promises';
import { getHeapSpaceStatistics } from 'node:v8';
import { Client } from '../../../ts/client.js';
import { Store } from '../../../ts/index.js';

const collectGarbage = globalThis.gc as unknown as (youngGenerationOnly?: true) => void;

const ROUNDS = 500;
const CALLERS = 50;
const TRIES_MAX = 10;
const PROMOTED_BYTES_MAX = Number(process.argv[3]);

const oldSpaceBytes = (): number =>
  getHeapSpaceStatistics().find(({ space_name }) => space_name === 'old_space')?.space_used_size ?? Number.NaN;

/**
 * One of `CALLERS` concurrent loops that run `call`. Before each call it waits for 0 to 3 event-loop turns, staggered
 * by `turnOffset`, so that several requests are always in flight.
 */
async function runCaller(call: () => Promise<unknown>, turnOffset: number): Promise<void> {
  for (let round = 0; round < ROUNDS; round++) {
    for (let turns = (turnOffset + round) % 4; turns > 0; turns--) await setImmediate();
    await call();
  }
}

/**
 * Measures the bytes that one call promotes, and repeats the measurement until the result is below the limit. Early
 * results can be too high, because V8's optimizing compiler also allocates in the old generation until it has finished.
 */
async function promotedBytesPerCall(call: () => Promise<unknown>): Promise<number> {
  let minBytes = Number.POSITIVE_INFINITY;
  for (let i = 0; i < TRIES_MAX && minBytes >= PROMOTED_BYTES_MAX; i++) {
    collectGarbage();
    const before = oldSpaceBytes();
    await Promise.all(Array.from({ length: CALLERS }, (_, i) => runCaller(call, i)));
    collectGarbage(true);
    collectGarbage(true); // An object that survives two young-generation collections is promoted.
    minBytes = Math.min(minBytes, (oldSpaceBytes() - before) / (ROUNDS * CALLERS));
  }
  return minBytes;
}

await using store = await Store.open({ dir: process.argv[2] ?? '' });
const { address } = await store.serve({ listen: '127.0.0.1:0' });
await using client = await Client.connect(address);
await client.put('a', 'b');
process.stdout.write(
  JSON.stringify({
    put: await promotedBytesPerCall(() => client.put('a', 'b')),
    get: await promotedBytesPerCall(() => client.get('a')),
  }),
);

// Tests, in virtual time, which clients may keep a chunk of a streamed HTTP response while the pool is full. A client
// must read a quarter of the chunk in each period of `MINIMUM_RATE`: here, about 505 KiB in 2 seconds.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../ts/base/clock.js';
import { KiB, MiB } from '../../../ts/base/limits.js';
import type { BackendResponse } from '../../../ts/server/backends/backend.js';
import { writeInPieces } from '../../../ts/server/http/backpressure.js';
import { DEFAULT_SERVER_LIMITS } from '../../../ts/server/limits.js';
import { createServerPools } from '../../../ts/server/pools.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';

const PARTS = Array.from({ length: 101 }, (_, i) => Buffer.alloc(20 * KiB + 1, i));

/** Writes `PARTS`, which exceed the pool, to a client that reads at the given rate for ten seconds. */
async function streamAt(bytesPerSecond: number) {
  const time = new VirtualTime();
  const clock = new ProcessClock(time);
  const pool = createServerPools({ ...DEFAULT_SERVER_LIMITS, unreadBytesTotalMax: MiB }, clock).responses;
  const unread: Uint8Array[] = [];
  const received: Uint8Array[] = [];
  const response: Partial<BackendResponse> = {
    write(slice: Uint8Array) {
      unread.push(slice);
      return false;
    },
    async drained() {
      await sleep(clock, (1_000 * Buffer.concat(unread).length) / bytesPerSecond);
      received.push(...unread.splice(0));
    },
    destroy: () => undefined,
  };
  void writeInPieces(pool, response as BackendResponse, PARTS);
  for (let ms = 0; ms <= 10_000; ms += 100) {
    time.runTo(ms);
    await new Promise(setImmediate);
  }
  return { pool, received: Buffer.concat(received) };
}

test('a client that reads only a few small parts of a large chunk per period is evicted', async () => {
  const { pool } = await streamAt(40 * KiB);
  assert.equal(pool.evictions, 1);
});

test('a client that reads a quarter of a chunk per period receives all its parts in order', async () => {
  const { pool, received } = await streamAt(300 * KiB);
  assert.deepEqual([pool.evictions, pool.used], [0, 0]);
  assert.ok(received.equals(Buffer.concat(PARTS)));
});

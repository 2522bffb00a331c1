// Tests that freed native memory returns to the operating system.
//
// Needs: Linux
import assert from 'node:assert/strict';
import { type ScryptOptions, scrypt } from 'node:crypto';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { isTrimSafe, limitFreeArenaMemory, setsMallocThreshold } from '../../../ts/cli/serve/heap-trimming.js';
import { trimNativeHeap } from '../../../ts/storage/index.js';
import { collectGarbage } from '../../support/garbage.js';

/** glibc allocates buffers of this size from its heap. Much larger ones get their own mappings. */
const BUFFER_BYTES = 64 * KiB;
const BUFFER_COUNT = 4_000;

/** Makes the threads of Node's pool allocate, fill and free blocks. scrypt uses one block, of `cost` KiB. */
async function useBlocksInThreadPool(count: number, bytes: number): Promise<void> {
  const hash = promisify<string, string, number, ScryptOptions, Buffer>(scrypt);
  await Promise.all(Array.from({ length: count }, () => hash('password', 'salt', 16, { cost: bytes / KiB })));
}

test('trimming releases the memory of a burst, and keeps the buffers that are still in use', async () => {
  await trimNativeHeap(); // loads the addon before the first measurement
  const burst = Array.from({ length: BUFFER_COUNT }, () => Buffer.alloc(BUFFER_BYTES, 'x'));
  const kept = burst.filter((_, index) => index % 20 === 19);
  const peakBytes = process.memoryUsage.rss();
  burst.length = 0;
  // Buffers are freed in the background. The second collection waits for that.
  collectGarbage();
  collectGarbage();

  await trimNativeHeap();

  const releasedBytes = peakBytes - process.memoryUsage.rss();
  assert.ok(releasedBytes > (BUFFER_COUNT * BUFFER_BYTES) / 2, `only ${releasedBytes} bytes were released`);
  for (const buffer of kept) assert.deepEqual(buffer, Buffer.alloc(BUFFER_BYTES, 'x'));
});

test('the arenas of other threads do not keep the large blocks that were freed at their ends', async () => {
  const blockBytes = 16 * MiB;
  limitFreeArenaMemory();
  // The threads make their lasting allocations first, or else the large blocks would not be at the ends.
  await useBlocksInThreadPool(64, 16 * KiB);
  await trimNativeHeap();
  const bytesBefore = process.memoryUsage.rss();

  await useBlocksInThreadPool(8, blockBytes);
  await trimNativeHeap();

  const keptBytes = process.memoryUsage.rss() - bytesBefore;
  assert.ok(keptBytes < blockBytes, `${keptBytes} bytes were kept`);
});

test("an operator's malloc thresholds are recognized", () => {
  assert.equal(setsMallocThreshold({ MALLOC_MMAP_THRESHOLD_: '131072' }), true);
  assert.equal(setsMallocThreshold({ MALLOC_TRIM_THRESHOLD_: '0' }), true);
  assert.equal(setsMallocThreshold({ GLIBC_TUNABLES: 'glibc.malloc.arena_max=2:glibc.malloc.trim_threshold=0' }), true);
  assert.equal(setsMallocThreshold({ GLIBC_TUNABLES: 'glibc.malloc.arena_max=2', MALLOC_ARENA_MAX: '2' }), false);
});

test('a node is not trimmed if it is too large for its election timeout', () => {
  assert.equal(isTrimSafe(800 * MiB, 1_000), true);
  assert.equal(isTrimSafe(800 * MiB, 100), false);
  assert.equal(isTrimSafe(8_000 * MiB, 1_000), false);
});

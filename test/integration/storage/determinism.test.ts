// An in-memory storage engine in stepped mode must be deterministic, because the simulator depends on it.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { seededRandom } from '../../../ts/base/random.js';
import { FRAME_HEADER_BYTES } from '../../../ts/proto/frame.js';
import { u32At } from '../../../ts/proto/integers.js';
import { CONSISTENCY, ReadKeyBuffer } from '../../../ts/proto/read-batch.js';
import { encodeFramedBatch, putBatch, StorageDriver } from '../../support/storage.js';

/** With values of about 1 KB, this many keys overflow RocksDB's block cache. */
const KEY_COUNT = 3_000;
const KEYS_PER_BATCH = 100;
/** The engine's only source of randomness, which the simulator also fixes. It seeds the hash of the row cache. */
const ENTROPY = '5a'.repeat(32);

const valueFor = (key: number): string => createHash('sha512').update(`${key}`).digest('base64').repeat(11);

/**
 * Writes and flushes all keys, and then runs a fixed sequence of random reads. Returns one word per read: "hit" if it
 * was served from memory, and otherwise "miss".
 *
 * @param memoryDisk - The name of the in-memory disk to use.
 */
async function cacheHitPattern(memoryDisk: string): Promise<string> {
  const driver = await StorageDriver.open({
    dir: '/data',
    memoryDisk,
    mode: 'stepped',
    entropy: ENTROPY,
    memtableBytes: 32 << 20,
  });
  const { storage } = driver;
  const runUntilIdle = (): void => {
    while (storage.step());
    storage.poll();
  };
  for (let first = 0; first < KEY_COUNT; first += KEYS_PER_BATCH) {
    const keys = Array.from({ length: KEYS_PER_BATCH }, (_, i) => first + i);
    driver.submit(putBatch(Object.fromEntries(keys.map((key) => [`k${key}`, valueFor(key)]))));
    runUntilIdle();
    storage.stateMachine.apply(/* group */ 1, driver.lastIndex, /* wantResults */ false, /* isUrgent */ true);
    runUntilIdle();
  }
  storage.stateMachine.flush();
  runUntilIdle();
  const random = seededRandom(1);
  const out = new Uint8Array(64 * 1024);
  let pattern = '';
  while (pattern.length < 10_000) {
    const keyBuffer = new ReadKeyBuffer();
    keyBuffer.add(`k${Math.floor(random() * KEY_COUNT)}`);
    // The engine takes the body of a read frame, prefixed with its length and a request id (`tag`).
    const request = encodeFramedBatch(
      /* tag */ 1,
      keyBuffer.encodeFrame(CONSISTENCY.stale, /* flags */ 0, /* minRevision */ 0).subarray(FRAME_HEADER_BYTES),
    );
    storage.stateMachine.read(/* group */ 1, request, 0, request.length, out, 0);
    // The output starts with the length of the result, which is zero if the read needs the disk.
    pattern += u32At(out, 0) > 0 ? 'hit ' : 'miss ';
    runUntilIdle();
    // Discard the asynchronous response that follows a miss.
    storage.takeResponses(out, 0);
  }
  await driver.close();
  return pattern;
}

test('a full block cache evicts the same blocks in every run', async () => {
  const first = await cacheHitPattern('first');
  assert.match(first, /hit.*miss/);
  assert.equal(await cacheHitPattern('second'), first);
});

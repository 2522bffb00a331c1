// An in-memory storage engine in stepped mode must be deterministic, because the simulator depends on it.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { seededRandom } from '../../ts/base/random.js';
import { FRAME_HEADER_BYTES } from '../../ts/proto/frame.js';
import { u32At } from '../../ts/proto/integers.js';
import { CONSISTENCY, ReadKeyBuffer } from '../../ts/proto/read-batch.js';
import { framed, Held, puts } from '../support/storage.js';

/** Enough keys to overflow the block cache. */
const KEYS = 3_000;
const AT_ONCE = 100;

const valueFor = (key: number): string => createHash('sha512').update(`${key}`).digest('base64').repeat(11);

/** Runs a fixed sequence of random reads, and returns for each one whether it was served from memory. */
async function hits(memoryDisk: string): Promise<string> {
  const held = await Held.open({ dir: '/data', memoryDisk, mode: 'stepped', memtableBytes: 32 << 20 });
  const { storage } = held;
  const work = (): void => {
    while (storage.step());
    storage.poll();
  };
  for (let first = 0; first < KEYS; first += AT_ONCE) {
    const keys = Array.from({ length: AT_ONCE }, (_, i) => first + i);
    held.submit(puts(Object.fromEntries(keys.map((key) => [`k${key}`, valueFor(key)]))));
    work();
    storage.stateMachine.apply(1, held.index, false, true);
    work();
  }
  storage.stateMachine.flush();
  work();
  const random = seededRandom(1);
  const out = new Uint8Array(64 * 1024);
  let pattern = '';
  while (pattern.length < 10_000) {
    const scratch = new ReadKeyBuffer();
    scratch.add(`k${Math.floor(random() * KEYS)}`);
    const read = framed(1, scratch.frame(CONSISTENCY.stale, 0, 0).subarray(FRAME_HEADER_BYTES));
    storage.stateMachine.read(1, read, 0, read.length, out, 0);
    pattern += u32At(out, 0) > 0 ? 'hit ' : 'miss ';
    work();
    storage.takeResponses(out, 0);
  }
  await held.close();
  return pattern;
}

test('a full block cache evicts the same blocks in every run', async () => {
  const first = await hits('first');
  assert.match(first, /hit.*miss/);
  assert.equal(await hits('second'), first);
});

// Tests how a `Pool` is shared between shards, users and connections, and whom it evicts.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EvictingPool } from '../../../ts/base/evicting-pool.js';
import {
  type ClientWithUser,
  EvictLargest,
  EvictOldest,
  EvictStalled,
  type ReadingClient,
} from '../../../ts/base/eviction-policies.js';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { type Holder, Pool } from '../../../ts/base/pool.js';
import { sendCapacityOf } from '../../../ts/server/pools.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';

type Client = ReadingClient & ClientWithUser;

/** Takes units until the pool refuses one. Returns how many it admitted. */
function fill(pool: Pool, holder: Holder): number {
  let count = 0;
  while (pool.tryTake(1, holder)) count++;
  return count;
}

/** Returns a function that opens a holding of a given size, and the names of those that were evicted. */
function holdingsOf(pool: EvictingPool<Client>) {
  const evicted: string[] = [];
  const hold = (name: string, amount: number, client: Partial<Client> = {}) => {
    const holding = pool.open({ evict: () => evicted.push(name), progress: () => 0, user: () => undefined, ...client });
    pool.resize(holding, amount);
    return holding;
  };
  return { hold, evicted };
}

test('after one shard has filled a pool, other shards keep a minimum, and the total stays bounded', () => {
  const pool = new Pool(160);
  assert.deepEqual(
    [1, 2, 3, 4, 5, 6].map((group) => fill(pool, { group })),
    [160, 10, 10, 10, 10, 0],
  );
  pool.adjust(-10, { group: 2 });
  assert.equal(fill(pool, { group: 2 }), 10);
});

test('a user gets three quarters of what the others leave', () => {
  const pool = new Pool(160);
  assert.deepEqual([fill(pool, { group: 1, fairShare: {} }), fill(pool, { group: 1, fairShare: {} })], [120, 30]);
});

test('a connection gets half of what the others leave', () => {
  const pool = new Pool(160);
  const fillConnection = (): number => {
    let held = 0;
    while (pool.tryTake(1, undefined, held)) held++;
    return held;
  };
  assert.deepEqual([fillConnection(), fillConnection(), fillConnection()], [80, 40, 20]);
});

test('a client with no unread responses keeps send capacity when other clients stop reading', () => {
  const pool = new EvictingPool<Client>(4 * MiB, { onFull: () => undefined });
  const { hold } = holdingsOf(pool);
  assert.equal(sendCapacityOf(pool, 0), 'any');
  hold('a', 3 * MiB);
  assert.deepEqual([sendCapacityOf(pool, 0), sendCapacityOf(pool, MiB)], ['any', 'none']);
  hold('b', 3 * MiB);
  assert.deepEqual([sendCapacityOf(pool, 0), sendCapacityOf(pool, 64 * KiB)], ['small', 'none']);
  for (let n = 0; n < 64; n += 1) hold('small', KiB);
  assert.equal(sendCapacityOf(pool, 0), 'none', 'many connections with few unread bytes each must also be limited');
});

test('an eviction is counted once, and closing a holding is not', () => {
  const pool = new EvictingPool<Client>(100, new EvictOldest());
  const { hold, evicted } = holdingsOf(pool);
  const [a, b] = [hold('a', 10), hold('b', 10)];
  pool.close(b);
  for (const holding of [a, a, b]) pool.evict(holding);
  assert.deepEqual([evicted, pool.evictions, pool.used], [['a'], 1, 0]);
});

test('the oldest holdings make room for a new one, even if that exceeds the capacity alone', () => {
  const pool = new EvictingPool<Client>(100, new EvictOldest());
  const { hold, evicted } = holdingsOf(pool);
  const first = hold('a', 40);
  hold('b', 60);
  hold('c', 30);
  assert.deepEqual(evicted, ['a']);
  pool.resize(first, 10);
  assert.equal(pool.used, 90, 'an evicted holding stays empty');
  hold('d', 200);
  assert.deepEqual([evicted, pool.used, pool.items], [['a', 'b', 'c'], 200, 1]);
});

test('a full pool evicts only as many stalled holdings as necessary, and spares those that make progress', () => {
  const time = new VirtualTime();
  const clock = new ProcessClock(time);
  const pool = new EvictingPool<Client>(100, new EvictStalled({ bytes: 10, periodMs: 1_000 }, clock));
  const { hold, evicted } = holdingsOf(pool);
  let readBytes = 0;
  hold('reader', 50, { progress: () => readBytes });
  hold('idle', 0);
  hold('stalled first', 30, { progress: () => 0.9 * readBytes });
  time.runTo(10);
  hold('stalled second', 40);
  time.runTo(500);
  readBytes = 10;
  assert.deepEqual(evicted, []);
  time.runTo(5_000);
  assert.deepEqual(evicted, ['stalled first']);
});

test('the user that holds the most loses its largest holding', () => {
  const pool = new EvictingPool<Client>(100, new EvictLargest(/* exemptBytesMax */ 0, /* tolerance */ () => 0));
  const { hold, evicted } = holdingsOf(pool);
  const eve = { fairShare: {} };
  hold('admin', 40);
  hold('eve large', 30, { user: () => eve });
  hold('eve small', 20, { user: () => eve });
  hold('ada', 20, { user: () => ({ fairShare: {} }) });
  assert.deepEqual(evicted, ['eve large']);
});

test('one holding at a time may exceed the capacity', () => {
  const pool = new EvictingPool<Client>(100, new EvictLargest(/* exemptBytesMax */ 500, /* tolerance */ () => 0));
  const { hold, evicted } = holdingsOf(pool);
  hold('first', 500);
  hold('small', 90);
  assert.equal(evicted.length, 0);
  hold('second', 400);
  assert.deepEqual(evicted, ['first']);
  hold('too large', 601);
  assert.ok(pool.used <= 600);
});

test('holdings that wait for the node are spared, but cannot keep a pool full', () => {
  const time = new VirtualTime();
  const clock = new ProcessClock(time);
  const pool = new EvictingPool<Client>(100, new EvictStalled({ bytes: 10, periodMs: 1_000 }, clock));
  const { hold, evicted } = holdingsOf(pool);
  // Waiting holdings are spared up to 1/16 of the capacity, which covers only the first of these.
  for (const name of ['first', 'second']) hold(name, 5, { waitsForNode: () => true });
  hold('stalled', 100);
  time.runTo(1_500);
  assert.deepEqual(evicted, ['second', 'stalled']);
});

test('the required progress grows with all that a connection holds', () => {
  const time = new VirtualTime();
  const clock = new ProcessClock(time);
  const pool = new EvictingPool<Client>(100, new EvictStalled({ bytes: 10, periodMs: 1_000 }, clock));
  const { hold, evicted } = holdingsOf(pool);
  let readBytes = 0;
  const reader = { progress: () => readBytes, progressMin: (held: number) => held / 4 };
  hold('alone', 30, reader);
  for (const name of ['first', 'second']) hold(name, 30, { ...reader, connection: reader });
  hold('newest', 10);
  readBytes = 10;
  time.runTo(1_500);
  assert.deepEqual(evicted, ['first']);
});

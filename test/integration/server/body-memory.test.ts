// Tests, in virtual time, which incomplete HTTP bodies keep their memory.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { type Holder, Pool } from '../../../ts/base/pool.js';
import { BodyCollector } from '../../../ts/server/backends/body.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';

function setUp() {
  const [time, pool] = [new VirtualTime(), new Pool(11 * MiB)];
  const clock = new ProcessClock(time);
  const collector = new BodyCollector(pool, 60_000, clock);
  const upload = (length: number, sentBytes: number, user?: Holder) => {
    const client = { isPaused: false, send: (_bytes: number): void => undefined };
    const body = collector.read(String(length), 4 * MiB, user, {
      subscribe: (sink) => Object.assign(client, { send: (bytes: number) => sink.append(new Uint8Array(bytes)) }),
      pause: () => Object.assign(client, { isPaused: true }),
      resume: () => Object.assign(client, { isPaused: false }),
    });
    body.catch(() => undefined);
    client.send(sentBytes);
    return client;
  };
  return { time, clock, pool, upload };
}

test('a slow body is not evicted for bodies that wait behind reservations', () => {
  const { time, pool, upload } = setUp();
  upload(KiB, 10);
  for (let i = 0; i < 8; i++) upload(4 * MiB, 17 * KiB);
  time.runTo(10_000);
  assert.equal(pool.evictions, 0);
});

test('only the slow body whose bytes keep another one waiting is evicted', () => {
  const { time, pool, upload } = setUp();
  upload(KiB, 10);
  upload(4 * MiB, 3 * MiB);
  upload(4 * MiB, 17 * KiB);
  time.runTo(10_000);
  assert.deepEqual([pool.evictions, pool.used], [1, 17 * KiB + 10]);
});

for (const [name, bytes, user, isKept] of [
  ['lasts while the body will soon be complete', 512 * KiB, undefined, true],
  ['of a large body ends at the minimum rate', 64 * KiB, undefined, false],
  ['ends if another user waits', 512 * KiB, { fairShare: {} }, false],
] as const)
  test(`a reservation ${name}`, () => {
    const { time, upload } = setUp();
    upload(4 * MiB, 17 * KiB).send(bytes);
    const next = upload(4 * MiB, 17 * KiB, user);
    time.runTo(1_500);
    assert.equal(next.isPaused, isKept);
  });

test('bytes that are read in the turn of a check count for it', (t) => {
  const { time, clock, pool, upload } = setUp();
  const client = upload(MiB, 17 * KiB);
  t.mock.method(clock, 'endOfTurn', (check: () => void) => {
    client.send(128 * KiB);
    check();
  });
  time.runTo(1_500);
  assert.equal(pool.used, MiB);
});

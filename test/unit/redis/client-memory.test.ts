// Tests how a Redis listener divides its memory among connections. One connection at a time holds the *overdraft*: it
// may exceed the pool, so that it can finish its request. `reserve` takes MiB.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { ClientMemory, MemoryAccount } from '../../../ts/redis/listener/client-memory.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';

/** Of the 8 MiB, 6 can be reserved. */
function setUp() {
  const time = new VirtualTime();
  const memory = new ClientMemory(8 * MiB, new ProcessClock(time));
  const [granted, evicted] = [[] as string[], [] as string[]];
  const open = (name: string, { awaitsClient = false, fairShare = undefined as object | undefined } = {}) => {
    const owner = {
      user: () => ({ fairShare }),
      awaitsClient: () => awaitsClient && account.waiters.size === 0,
      evict() {
        evicted.push(name);
        memory.close(account);
      },
    };
    const account: MemoryAccount = new MemoryAccount(owner, memory.pool);
    const reserve = (mib: number): MemoryAccount => {
      memory.reserve(account, mib * MiB, (isGranted) => isGranted && granted.push(name));
      return account;
    };
    return { account, reserve };
  };
  return { memory, open, granted, evicted, run: (ms = 1) => time.runTo(time.now() + ms) };
}

test('reservations that fit and one overdraft are granted, others wait in order, and small requests pass', () => {
  const { memory, open, granted, run } = setUp();
  const [first] = [...'abcde'].map((name) => open(name).reserve(2.5));
  run();
  assert.deepEqual(granted, [...'abc']);
  const { account } = open('new');
  assert.deepEqual([memory.tryAdmit(account, 60 * KiB), memory.tryAdmit(account, 100 * KiB)], [true, false]);
  memory.close(first as MemoryAccount);
  run();
  assert.deepEqual(granted, [...'abcd']);
});

test('if partial requests hold all memory, they finish one after the other', () => {
  const { memory, open, granted, run } = setUp();
  const clients = [...'abc'].map((name) => open(name));
  for (const { account } of clients) memory.add(account, 7 * MiB);
  for (const { reserve } of clients) reserve(1);
  for (const { account, reserve } of clients) {
    run();
    reserve(1);
    run();
    memory.close(account);
  }
  assert.deepEqual([granted.join(''), memory.pool.used], ['aabbcc', 0]);
});

test("a user's queue does not hold up another user", () => {
  const { open, granted, run } = setUp();
  const fairShare = {};
  for (let i = 0; i < 100; i++) open('eve', { fairShare }).reserve(0.5);
  run();
  open('ada', { fairShare: {} }).reserve(1);
  run();
  assert.equal(granted.at(-1), 'ada');
});

test('the minimum rate applies only while others wait, and not to a client that waits for the node', () => {
  const { memory, open, evicted, run } = setUp();
  const slow = open('slow', { awaitsClient: true }).reserve(2);
  const steady = open('steady', { awaitsClient: true }).reserve(2);
  open('executing').reserve(20);
  run(100_000);
  assert.deepEqual(evicted, []);
  const paused = open('paused', { awaitsClient: true });
  memory.add(paused.account, MiB);
  paused.reserve(20);
  for (let second = 0; second < 25; second++) {
    memory.onTransfer(slow, 200 * KiB);
    memory.onTransfer(steady, 256 * KiB);
    run(1_000);
  }
  assert.deepEqual(evicted, ['slow']);
});

test('the overdraft passes on after 30 s, whatever delays its holder, and no connection waits longer than 60 s', () => {
  const { open, granted, evicted, run } = setUp();
  for (const name of 'abc') open(name).reserve(20);
  run(31_000);
  assert.deepEqual([granted, evicted], [[...'ab'], ['a']]);
  run(30_000);
  assert.deepEqual([granted, evicted], [[...'ab'], [...'ac']]);
});

test('a request that fits overtakes larger ones within a second', () => {
  const { open, granted, run } = setUp();
  for (const name of 'ab') open(name).reserve(20);
  open('c').reserve(1);
  run(1_000);
  assert.deepEqual(granted, [...'ac']);
});

test("neither subscribers nor another user's replies make writes wait", () => {
  const { memory, open } = setUp();
  const [eve, ada] = [open('eve', { fairShare: {} }).account, open('ada').account];
  memory.addLongLived(ada, 30 * MiB);
  memory.add(eve, 10 * MiB);
  assert.deepEqual([memory.isFullFor(eve), memory.isFullFor(ada)], [true, false]);
});

// Unit tests of the signals to blocked clients, with a watch that the test controls.
import assert from 'node:assert/strict';
import { EventEmitter, on } from 'node:events';
import { test } from 'node:test';
import { MessageChannel } from 'node:worker_threads';
import { FairShare, userUsage } from '../../../ts/kv/auth/quota.js';
import { CHANGE } from '../../../ts/proto/change-frames.js';
import { Siblings } from '../../../ts/redis/listener/siblings.js';
import { WaitQueues } from '../../../ts/redis/listener/wait-queues.js';
import { sharedCounts } from '../../../ts/server/common/shared-counts.js';
import { VirtualClock } from '../../support/client/virtual-clock.js';

function fixture(siblings = new Siblings()) {
  const [clock, feed, signalled] = [new VirtualClock(), new EventEmitter(), [] as string[]];
  async function* steps(signal: AbortSignal) {
    for await (const _ of on(feed, 'put', { signal })) yield { changes: [{ kind: CHANGE.put, cause: 0 }] };
  }
  const queues = new WaitQueues(async (_, signal) => steps(signal), {
    clock,
    siblings,
    counts: sharedCounts(),
  });
  /** Returns a function with which the waiter leaves. */
  const wait = (name: string, queueName = 'list', user?: FairShare) => {
    const waiter = { queueName, wakesOnDelete: false, signal: () => signalled.push(name) };
    queues.join('k', waiter);
    queues.watch('k', waiter, user);
    return (passesSignal: boolean) => queues.leave('k', waiter, passesSignal);
  };
  const signalsAfter = (ms = 0) => clock.advance(ms).then(() => signalled.splice(0).join(' '));
  return { queues, feed, wait, signalsAfter };
}

test('the start of a watch, a change and the restart after a gap each signal the first waiter of each queue', async () => {
  const { feed, wait, signalsAfter } = fixture();
  const [leave] = [wait('a'), wait('b'), wait('c', 'zset')];
  assert.equal(await signalsAfter(), 'a c');
  feed.emit('put');
  assert.equal(await signalsAfter(), 'a c');
  leave(/* passesSignal */ true);
  assert.equal(await signalsAfter(), 'b');
  feed.emit('error', new Error('history lost'));
  assert.equal(await signalsAfter(), 'b c');
  assert.equal(await signalsAfter(60_000), 'b c');
});

test('a watch without waiters continues for the next one, and otherwise stops', async () => {
  const { feed, wait, signalsAfter } = fixture();
  wait('a')(/* passesSignal */ false);
  await signalsAfter();
  feed.emit('put');
  await signalsAfter();
  const leave = wait('b');
  assert.equal(await signalsAfter(60_000), '');
  feed.emit('put');
  assert.equal(await signalsAfter(), 'b');
  leave(/* passesSignal */ false);
  await signalsAfter(60_000);
  assert.equal(feed.listenerCount('put'), 0);
});

test("a user's watches on all threads count towards one limit", async () => {
  const { memory } = userUsage();
  const userOnThread = () => new FairShare(new VirtualClock(), undefined, userUsage(memory));
  const [first, second] = [fixture(), fixture()];
  const leave = first.wait('a', 'list', userOnThread());
  assert.equal(second.queues.watchCountWith(userOnThread(), ['x', 'y']), 3);
  leave(/* passesSignal */ false);
  await first.signalsAfter(60_000);
  assert.equal(second.queues.watchCountWith(userOnThread(), ['x', 'y']), 2);
});

test('a waiter is charged for each other thread, even if its key is already watched', () => {
  const [none, one = 0, four] = [0, 1, 4].map((length) => {
    const ports = Array.from({ length }, () => new MessageChannel().port1);
    const siblings = new Siblings({ thread: 0, ports, updateCount: new Int32Array(1) });
    const [{ wait }, user] = [fixture(siblings), new FairShare(new VirtualClock())];
    let charged = 0;
    user.chargeWork = (work) => {
      charged += work;
    };
    wait('a')(/* passesSignal */ false);
    wait('b', 'list', user);
    siblings.close();
    return charged;
  });
  assert.ok(one > 0);
  assert.deepEqual([none, four], [0, 4 * one]);
});

// Unit tests of the signals to blocked clients, with a watch that the test controls.
import assert from 'node:assert/strict';
import { EventEmitter, on } from 'node:events';
import { test } from 'node:test';
import { CHANGE } from '../../../ts/proto/change-frames.js';
import { sharedCounts } from '../../../ts/server/common/shared-counts.js';
import { Siblings } from '../../../ts/server/redis/siblings.js';
import { WaitQueues } from '../../../ts/server/redis/wait-queues.js';
import { VirtualClock } from '../../support/client/virtual-clock.js';

function fixture() {
  const [clock, feed, signalled] = [new VirtualClock(), new EventEmitter(), [] as string[]];
  async function* steps(signal: AbortSignal) {
    for await (const _ of on(feed, 'put', { signal })) yield { changes: [{ kind: CHANGE.put, cause: 0 }] };
  }
  const queues = new WaitQueues(async (_, signal) => steps(signal), {
    clock,
    siblings: new Siblings(),
    counts: sharedCounts(),
  });
  /** Returns a function with which the waiter leaves. */
  const wait = (name: string, queueName = 'list') => {
    const waiter = { queueName, wakesOnDelete: false, signal: () => signalled.push(name) };
    queues.join('k', waiter);
    queues.watch('k', waiter);
    return (passesSignal: boolean) => queues.leave('k', waiter, passesSignal);
  };
  const signalsAfter = (ms = 0) => clock.advance(ms).then(() => signalled.splice(0).join(' '));
  return { feed, wait, signalsAfter };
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

// Tests two clocks of a node. The Ticker drives Raft's ticks, here every 50 ms, and treats a gap of 200 ms as a process
// pause. The LogClock produces log time.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LogClock } from '../../../ts/multiraft/log/log-clock.js';
import { Ticker } from '../../../ts/multiraft/ticker.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';

test('after a process pause, pending messages run first, and then a single tick that reports the pause', () => {
  const time = new VirtualTime();
  const clock = new ProcessClock(time);
  const events: string[] = [];
  const ticker = new Ticker(clock, 50, 200, (_, afterPause) => events.push(afterPause ? 'after a pause' : 'tick'));
  ticker.start();
  time.runTo(210);
  assert.deepEqual(events, ['tick', 'tick', 'tick', 'tick']);
  clock.pause();
  time.runTo(5_000);
  clock.endOfTurn(() => events.push('a message'));
  clock.resume();
  time.runTo(5_049);
  clock.endOfTurn(() => events.push('another'));
  time.runTo(5_060);
  assert.deepEqual(events.slice(4), ['a message', 'after a pause', 'another', 'tick']);
  ticker.stop();
  time.runTo(9_000);
  assert.equal(events.length, 8);
});

test('log time advances from the previous record by the locally elapsed time, up to one minute', () => {
  const time = new VirtualTime();
  const logClock = new LogClock(new ProcessClock(time));
  time.runTo(500);
  logClock.start();
  assert.equal(logClock.next(10_000), 10_000);
  time.runTo(500.6);
  assert.equal(logClock.next(10_000), 10_000);
  time.runTo(501.2);
  assert.equal(logClock.next(10_000), 10_001, 'fractions of a millisecond accumulate');
  time.runTo(1_000_000);
  assert.equal(logClock.next(10_001), 70_001);
});

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FanOutPacer } from '../../../ts/base/fan-out-pacer.js';
import { MiB } from '../../../ts/base/limits.js';
import { VirtualClock } from '../../support/client/virtual-clock.js';

test('stalled reads delay the others only once', async () => {
  const clock = new VirtualClock();
  const pacer = new FanOutPacer<number>(clock);
  let startedCount = 0;
  for (let i = 0; i < 100; i++) pacer.add(1, (end) => startedCount++ >= 4 && clock.after(1, () => end(MiB)));
  await clock.advance(1_500);
  assert.equal(startedCount, 100);
});

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FanOutPacer } from '../../../ts/base/fan-out-pacer.js';
import { MiB } from '../../../ts/base/limits.js';
import { VirtualClock } from '../../support/client/virtual-clock.js';

test('stalled reads delay the others only once', async () => {
  const clock = new VirtualClock();
  const pacer = new FanOutPacer<number>(clock);
  let startedCount = 0;
  // The pacer starts four reads at first. These never end, and each later read takes 1 ms.
  const stalledCount = 4;
  for (let i = 0; i < 100; i++)
    pacer.add(/* key */ 1, (end) => startedCount++ >= stalledCount && clock.after(1, () => end(MiB)));
  // The pacer waits 1 s for stalled reads, so this is too short for a second wait.
  await clock.advance(1_500);
  assert.equal(startedCount, 100);
});

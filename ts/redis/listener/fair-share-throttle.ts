import type { Clock } from '../../base/clock.js';
import type { FairShare } from '../../kv/auth/quota.js';

/**
 * Returns a function that tells whether a user must wait, because it has done more than its share of work. After that
 * function has returned true, `resume` is called once the wait is over, however often the function was called.
 */
export function fairShareThrottle(clock: Clock, resume: () => void): (fairShare: FairShare | undefined) => boolean {
  let isTimerSet = false;
  return (fairShare) => {
    const delayMs = fairShare?.workDelayMs ?? 0;
    if (delayMs > 0 && !isTimerSet) {
      isTimerSet = true;
      clock.after(delayMs, () => {
        isTimerSet = false;
        resume();
      });
    }
    return delayMs > 0;
  };
}

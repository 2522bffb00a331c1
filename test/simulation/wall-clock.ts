import type { VirtualTime } from '../../ts/simulation/virtual-clock.js';

/** The wall clock of a simulated machine. */
export class WallClock {
  /** How far the clock is ahead, in whole milliseconds. */
  errorMs = 0;
  /** True once the node has read a wrong time. */
  wasWrong = false;
  /** True once it has done so as the only voter of a group, which has to trust its clock. */
  wasTrustedWhileWrong = false;
  readonly #isOnlyVoter: () => boolean;

  constructor(isOnlyVoter: () => boolean) {
    this.#isOnlyVoter = isOnlyVoter;
  }

  read(time: VirtualTime): number {
    if (this.errorMs !== 0) {
      this.wasWrong = true;
      this.wasTrustedWhileWrong ||= this.#isOnlyVoter();
    }
    return time.unixMs() + this.errorMs;
  }
}

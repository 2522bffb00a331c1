import type { Clock, Random } from '../base/clock.js';
import type { Logger } from '../base/logger.js';
import type { SharedCounts } from './common/shared-counts.js';
import type { ServerLimits } from './limits.js';
import type { ServerPools } from './pools.js';

/** What the listeners on one thread share. */
export interface ServerContext {
  /** The limits on memory are this thread's part. The others cover all threads. */
  readonly limits: ServerLimits;
  /** The number of threads that run listeners. Without listener threads, the node's own is the only one. */
  readonly threadCount: number;
  readonly counts: SharedCounts;
  readonly pools: ServerPools;
  readonly logger: Logger;
  /** The timers of this clock do not keep the process running. */
  readonly clock: Clock;
  /** Shows the same time as `clock`, but its timers keep the process running. */
  readonly keepAliveClock: Clock;
  /** Undefined outside of tests, because secrets must come from the operating system's secure generator. */
  readonly random: Random | undefined;
}

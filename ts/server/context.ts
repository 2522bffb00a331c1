import type { Clock, Random } from '../base/clock.js';
import type { Logger } from '../base/logger.js';
import type { ServerPools } from './flow-control.js';
import type { ServerLimits } from './limits.js';

/** What all listeners of one server share. */
export interface ServerContext {
  readonly limits: ServerLimits;
  readonly pools: ServerPools;
  readonly logger: Logger;
  /** The timers of this clock do not keep the process running. */
  readonly clock: Clock;
  /** Shows the same time as `clock`, but its timers keep the process running. */
  readonly keepAliveClock: Clock;
  /** Undefined outside of tests, because secrets must come from the operating system's secure generator. */
  readonly random: Random | undefined;
}

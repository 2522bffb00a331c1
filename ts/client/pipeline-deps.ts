// The dependencies that all pipelines of one client share. A pipeline batches, sends and retries the reads or the
// writes for one Raft group.
import type { Clock, Random } from '../base/clock.js';
import type { PendingCalls } from './call.js';
import type { Channel } from './channel.js';
import type { Turn } from './turn.js';

export interface PipelineDeps {
  readonly channel: Channel;
  readonly pending: PendingCalls;
  /** Schedules the flush at the end of the current event-loop iteration. */
  readonly turn: Turn;
  /** The clock for retry delays. */
  readonly clock: Clock;
  readonly random: Random;
  /**
   * The random source for the secrets that authenticate write sessions. If undefined, the operating system's secure
   * generator is used.
   */
  readonly secretRandom?: Random | undefined;
  /** The default timeout. It is also sent with requests for which no caller is waiting. */
  readonly timeoutMs: number;
}

// The dependencies that all pipelines of one client share. A pipeline batches, sends and retries the reads or the
// writes for one Raft group.
import type { Clock, Random } from '../base/clock.js';
import type { PendingCalls } from './call.js';
import type { Channel } from './channel.js';
import type { Turn } from './turn.js';

export interface PipelineDeps {
  readonly channel: Channel;
  readonly pending: PendingCalls;
  /** Schedules the sending of queued calls for the end of the current event-loop iteration (a turn). */
  readonly turn: Turn;
  /** The clock for retry delays. */
  readonly clock: Clock;
  readonly random: Random;
  /**
   * The random source for the secrets that authenticate sessions. A session numbers a client's write batches, so that a
   * retry is applied only once. If undefined, the operating system's secure generator is used.
   */
  readonly secretRandom?: Random | undefined;
  /** The default timeout of a call. Background requests, such as a fetch of the shard map, use it too. */
  readonly timeoutMs: number;
}

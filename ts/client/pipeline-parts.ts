// What the pipelines of one client share.
import type { Clock, Random } from '../base/clock.js';
import type { PendingCalls } from './call.js';
import type { Channel } from './channel.js';
import type { Turn } from './turn.js';

export interface PipelineParts {
  readonly channel: Channel;
  readonly pending: PendingCalls;
  readonly turn: Turn;
  /** For waits between attempts. */
  readonly clock: Clock;
  readonly random: Random;
  /** Chance for secrets; undefined: that of the operating system. */
  readonly secretRandom?: Random | undefined;
  /** How long a frame waits at a replica when no caller waits for it any more. */
  readonly timeoutMs: number;
}

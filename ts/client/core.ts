import type { Clock, Random } from '../base/clock.js';
import type { TraceSource } from '../base/tracing.js';
import type { PendingCalls } from './call.js';
import type { Channel } from './channel.js';
import type { ClientLifecycle } from './lifecycle.js';
import type { Turn } from './turn.js';

/** The connection, pending calls and settings of one client. See `KeyValueClientOptions` for the settings. */
export interface ClientCore {
  readonly channel: Channel;
  readonly pending: PendingCalls;
  readonly turn: Turn;
  readonly lifecycle: ClientLifecycle;
  readonly clock: Clock;
  readonly keepAliveClock: Clock;
  readonly random: Random;
  /** The source of secrets and lock ids. Undefined selects the operating system's secure generator. */
  readonly secretRandom: Random | undefined;
  readonly timeoutMs: number;
  readonly waitsInQueue: boolean;
  readonly traceSource: TraceSource;
}

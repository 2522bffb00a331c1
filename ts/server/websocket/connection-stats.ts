import type { ErrorCode } from '../../base/errors.js';
import { DrainCounter } from '../drain-counter.js';

/** Totals of all connections of a thread. The first two fields are gauges. The others are cumulative counters. */
export class ConnectionStats {
  readonly openConnections = new DrainCounter();
  framesInFlight = 0;
  opened = 0;
  /** The number of request frames received. */
  frames = 0;
  /** The number of times that the server paused a client's requests because it read responses too slowly. */
  paused = 0;
  /** Connections that were closed because the client did not read its responses. */
  closedSlow = 0;
  readonly rejected = new Map<ErrorCode, number>();

  countRejection(code: ErrorCode): void {
    this.rejected.set(code, (this.rejected.get(code) ?? 0) + 1);
  }
}

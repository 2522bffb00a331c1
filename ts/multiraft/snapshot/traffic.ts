import { ByteRateLimiter } from './rate-limiter.js';

const BURST_MS = 100;

/** The snapshot counters and the rate limit that all replicas of a node share. */
export class SnapshotTraffic {
  /** The number of snapshots that are being sent now. */
  streams = 0;
  /** This counter and the following ones are totals since the process started. */
  created = 0;
  sent = 0;
  installed = 0;
  sentBytes = 0;
  receivedBytes = 0;
  readonly rateLimiter: ByteRateLimiter;

  constructor(bytesPerSecondMax: number, now: number) {
    this.rateLimiter = new ByteRateLimiter(bytesPerSecondMax, BURST_MS, now);
  }
}

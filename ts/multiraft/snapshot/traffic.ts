/** Snapshot metrics. The cumulative ones are totals of all replicas on this node since the process started. */
export interface SnapshotCounts {
  /** The number of snapshots that this node is sending now, over all of its replicas. */
  readonly snapshotStreams: number;
  /** One while any replica on this node is installing a snapshot, otherwise zero. */
  readonly snapshotInstalling: 0 | 1;
  /** Cumulative: the snapshots sent to other nodes. */
  readonly snapshotsSent: number;
  /** Cumulative: the snapshots received and installed. */
  readonly snapshotsInstalled: number;
  /** Cumulative: the snapshot bytes sent. */
  readonly snapshotSentBytes: number;
  /** Cumulative: the snapshot bytes received. */
  readonly snapshotReceivedBytes: number;
}

/** The token bucket's capacity, in milliseconds of the rate. */
const BURST_MS = 100;

/** The snapshot counters and the rate limit that all replicas of a node share. */
export class SnapshotTraffic {
  /** The number of snapshots that are being sent now. */
  streams = 0;
  /** The number of transfers that wait to resume, each with a view of the store. */
  interrupted = 0;
  /** This counter and the following ones are totals since the process started. */
  sent = 0;
  installed = 0;
  sentBytes = 0;
  receivedBytes = 0;
  // A token bucket limits the average number of bytes sent per second.
  readonly #bytesPerMs: number;
  readonly #burstBytes: number;
  #allowance: number;
  #refilledAt: number;

  constructor(bytesPerSecond: number, now: number) {
    this.#bytesPerMs = bytesPerSecond / 1000;
    this.#burstBytes = this.#bytesPerMs * BURST_MS;
    this.#allowance = this.#burstBytes;
    this.#refilledAt = now;
  }

  counts(): Omit<SnapshotCounts, 'snapshotInstalling'> {
    return {
      snapshotStreams: this.streams,
      snapshotsSent: this.sent,
      snapshotsInstalled: this.installed,
      snapshotSentBytes: this.sentBytes,
      snapshotReceivedBytes: this.receivedBytes,
    };
  }

  /** Returns whether a chunk may be sent now. A chunk may overdraw the allowance, which delays the following ones. */
  allows(now: number): boolean {
    this.#allowance = Math.min(this.#burstBytes, this.#allowance + this.#bytesPerMs * (now - this.#refilledAt));
    this.#refilledAt = now;
    return this.#allowance > 0;
  }

  spend(bytes: number): void {
    this.#allowance -= bytes;
  }
}

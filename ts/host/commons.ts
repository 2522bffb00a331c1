import { DiskNews } from './disk-health.js';
import { Convoy } from './log/convoy.js';
import { LogTotal } from './log/keeping.js';
import { Laggards } from './peers/laggards.js';
import { SnapshotTraffic } from './snapshots/traffic.js';
import type { HostOptions } from './surroundings.js';
import { Tide } from './tide.js';

/** Timers, counters and limits that all replicas of a node share, because they use the same disk and network. */
export interface Commons {
  /** Triggers the deferred write of committed entries to the store. */
  readonly writeTide: Tide;
  /** Sends the commit index to followers if no append has carried it. */
  readonly newsTide: Tide;
  /** Sends entries to the followers that thrifty replication has deferred. */
  readonly spareTide: Tide;
  readonly convoy: Convoy;
  readonly laggards: Laggards;
  readonly logTotal: LogTotal;
  readonly traffic: SnapshotTraffic;
  readonly diskNews: DiskNews;
}

export function commonsOf({ id, clock, limits, logger }: HostOptions): Commons {
  return {
    writeTide: new Tide(clock),
    newsTide: new Tide(clock),
    spareTide: new Tide(clock),
    convoy: new Convoy(),
    laggards: new Laggards(limits.appendBytesMax),
    logTotal: new LogTotal(),
    traffic: new SnapshotTraffic(limits.snapshotBytesPerSecondMax, clock.now()),
    diskNews: new DiskNews(id, logger),
  };
}

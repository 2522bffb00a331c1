import { DiskNews } from './disk-health.js';
import { Convoy } from './log/convoy.js';
import { LogTotal } from './log/keeping.js';
import { Laggards } from './peers/laggards.js';
import { SnapshotTraffic } from './snapshots/traffic.js';
import type { HostOptions } from './surroundings.js';
import { Tide } from './tide.js';

/** What the groups of a node do together, or count together: there is one disk and one network for all of them. */
export interface Commons {
  /** When the store is written. */
  readonly writeTide: Tide;
  /** When followers hear the commit index. */
  readonly newsTide: Tide;
  /** When those are told that no majority has needed. */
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

import type { ServerContext } from '../context.js';
import type { ServedService } from '../node-interface.js';
import type { RedisStats } from './stats.js';
import type { RedisStore } from './store.js';
import type { TimeSlicer } from './time-slicer.js';

/** What the connections and commands of one Redis listener share. */
export interface RedisContext extends ServerContext {
  readonly service: ServedService;
  readonly store: RedisStore;
  readonly stats: RedisStats;
  readonly timeSlicer: TimeSlicer;
}

import type { ClientCore } from './core.js';
import type { ClientShardMap } from './shard-map.js';
import type { SingleRequests } from './single-request.js';

/** What the reads, writes, watches and administrative calls of one client share. */
export interface ClientDeps extends ClientCore {
  readonly shardMap: ClientShardMap;
  readonly singleRequests: SingleRequests;
}

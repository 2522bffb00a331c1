import type { Clock, Random } from '../base/clock.js';
import type { Logger } from '../base/logger.js';
import type { ClusterView, TurnRequests } from '../multiraft/cluster-view.js';
import type { BufferPool } from '../multiraft/log/staging.js';
import type { NodeLimits } from '../multiraft/options.js';
import type { WallClocks } from '../multiraft/peers/wall-clocks.js';
import type { ReplicaHandle } from '../multiraft/replica-handle.js';
import type { RequestTags } from '../multiraft/request-tags.js';
import type { KvStateMachine, LogStore } from '../storage/index.js';
import type { Network } from '../transport/network.js';
import type { Counters } from './status/metrics.js';

interface NodeWideTypes {
  readonly cluster: ClusterView;
  readonly metaReplica: ReplicaHandle;
  readonly turns: TurnRequests;
  readonly tags: RequestTags;
  readonly bufferPool: BufferPool;
  readonly log: LogStore;
  readonly stateMachine: KvStateMachine;
  readonly network: Network;
  readonly clock: Clock;
  readonly wallClocks: WallClocks;
  readonly random: Random;
  readonly logger: Logger;
  readonly limits: NodeLimits;
  readonly counters: Counters;
}

/** The named dependencies, of which a node has one each. A class lists only those that it uses. */
export type NodeDeps<Name extends keyof NodeWideTypes> = Pick<NodeWideTypes, Name>;

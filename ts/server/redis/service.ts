// The interface through which the Redis server uses its node, and the statistics that it exports.
import type { FrameService } from '../../client/local-transport.js';
import type { AccessControl } from '../../kv/auth/access-control.js';
import type { ClusterStatus } from '../../kv/status/status.js';

/**
 * The part of the node's key-value service that the Redis server uses. `FrameService` accepts encoded client requests.
 */
export interface RedisService extends FrameService {
  readonly nodeId: number;
  readonly access: AccessControl;
  readonly shardCount: number;
  /** `address` is where the node serves WebSocket and HTTP clients. */
  status(): { readonly address: string };
  /** The Unix time on which the nodes agree, or undefined if it is not known yet. */
  unixMs(): number | undefined;
  clusterStatus(timeoutMs?: number): Promise<ClusterStatus>;
  /** Sets a function whose result is merged into this node's status, where other nodes can read it. */
  setExtraStatusFields(fields: () => object): void;
  /** Returns a function that removes the listener. */
  onLeaderChange(listener: () => void): () => void;
}

export interface RedisStats {
  /** The number of currently open connections. */
  connections: number;
  /** The number of connections accepted since the start. */
  opened: number;
  /** Connections that were rejected or closed because of a limit. */
  dropped: number;
  commands: number;
  errors: number;
  subscriptions: number;
  memoryBytes: number;
}

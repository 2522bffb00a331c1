// The interface through which the Redis server uses its node, and the statistics that it exports.
import type { FrameService } from '../../client/local-transport.js';
import type { AccessControl } from '../../kv/auth/access-control.js';
import type { ClusterStatus } from '../../kv/status/status.js';

/** The part of KvService that the Redis server uses. */
export interface RedisService extends FrameService {
  readonly nodeId: number;
  readonly access: AccessControl;
  /** `address` is where the node serves WebSocket and HTTP clients. */
  status(): { readonly address: string };
  clusterStatus(timeoutMs?: number): Promise<ClusterStatus>;
  setExtraStatusFields(fields: () => object): void;
  onLeaderChange(listener: () => void): () => void;
}

export interface RedisStats {
  connections: number;
  opened: number;
  /** Connections that were rejected or closed because of a limit. */
  dropped: number;
  commands: number;
  errors: number;
  subscriptions: number;
  memoryBytes: number;
}

// Asks the cluster which of its nodes have a Redis listener, and which are lost. Each node includes its Redis address
// in its status.

import type { FullClusterStatus, FullNodeStatus } from '../../kv/status/status.js';
import { type HostPort, tryParseHostPort } from '../../transport/address.js';

/** Short, because Redis clients use short timeouts for Sentinel requests. */
export const STATUS_TIMEOUT_MS = 500;

export interface StatusSource {
  readonly nodeId: number;
  readonly shardCount: number;
  clusterStatus(timeoutMs?: number): Promise<FullClusterStatus>;
  nodeStatuses(timeoutMs?: number): Promise<readonly FullNodeStatus[]>;
}

export interface RedisNode extends HostPort {
  readonly nodeId: number;
  readonly isSelf: boolean;
  readonly isLeader: boolean;
  /** True if the node has a known leader. */
  readonly hasLeader: boolean;
}

/** Returns the ids of the nodes that do not respond in time, or have failed. */
export async function discoverLostNodes(service: StatusSource): Promise<number[]> {
  const { nodes } = await service.clusterStatus(STATUS_TIMEOUT_MS);
  return nodes.filter(({ reachable, role }) => !reachable || role === 'failed').map(({ id }) => id);
}

/** Returns the nodes that have a Redis listener and respond in time, including this one. */
export async function discoverRedisNodes(service: StatusSource): Promise<RedisNode[]> {
  const { nodes, leader } = await service.clusterStatus(STATUS_TIMEOUT_MS);
  return nodes.flatMap(({ id: nodeId, redisAddress, leader: knownLeader }) => {
    const address = tryParseHostPort(String(redisAddress));
    const info = {
      nodeId,
      isSelf: nodeId === service.nodeId,
      isLeader: nodeId === leader,
      hasLeader: knownLeader !== 0, // zero means that the node knows no leader
    };
    return address === null ? [] : [{ ...address, ...info }];
  });
}

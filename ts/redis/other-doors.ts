// Finds the cluster's Redis listeners. Each node publishes the address of its own in its status.
import { type HostPort, tryParseHostPort } from '../transport/address.js';
import type { RedisService } from './service.js';

/** Short, because Redis clients use short timeouts for Sentinel requests. */
const STATUS_MS = 500;

export interface DoorStatus {
  /** The address that the node advertises to Redis clients. */
  readonly redisAddress: string;
  readonly hasRedisSubscribers: boolean;
}

export interface KnownDoor extends HostPort {
  readonly node: number;
  readonly isOwn: boolean;
  readonly leads: boolean;
  /** True if the node has a known leader. */
  readonly isLed: boolean;
  readonly hasSubscribers: boolean;
}

/** Returns the nodes that have a Redis listener and respond in time, including this one. */
export async function doorsOf(service: RedisService): Promise<KnownDoor[]> {
  const { nodes: replicas, leader } = await service.clusterStatus(STATUS_MS);
  return replicas.flatMap(({ id: node, redisAddress, hasRedisSubscribers, leader: its }) => {
    const address = tryParseHostPort(String(redisAddress));
    const facts = { node, isOwn: node === service.nodeId, leads: node === leader, isLed: its !== 0 };
    return address === null ? [] : [{ ...address, ...facts, hasSubscribers: hasRedisSubscribers === true }];
  });
}

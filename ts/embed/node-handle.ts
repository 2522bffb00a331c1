// A host's handle on its node. The node normally runs in this process. If several processes share the data directory,
// it runs in one of them, the owner (shared/shared-directory.ts).
import { EventEmitter } from 'node:events';
import { LocalTransport } from '../client/local-transport.js';
import type { KvNode, KvNodeEvents } from '../kv/kv-node.js';
import type { KvService } from '../kv/service.js';
import type { MetricsSnapshot } from '../kv/status/metrics.js';
import type { StopSafety } from '../proto/replication.js';

export interface NodeHandleEvents extends KvNodeEvents {
  /** This process has become the owner of a shared directory, and now runs the node. */
  takeover: [];
  /** `NodeHandle.state` may have changed in a way that no other event reports, such as by getting a cluster id. */
  status: [];
}

/** The node's properties that a Store exposes synchronously. */
export type NodeState = Pick<KvService, 'nodeId' | 'clusterId' | 'leader' | 'role'>;

/** Stands in for the state of a node in another thread or process, until the node's first status arrives. */
export const INITIAL_STATE: NodeState = { nodeId: 0, clusterId: undefined, leader: undefined, role: 'follower' };

/** What a store can ask its node, wherever the node runs. */
export interface ReportsByName {
  metrics: MetricsSnapshot;
  safeToStop: StopSafety;
}
export type ReportName = keyof ReportsByName;

export async function reportOf<Name extends ReportName>(node: KvNode, name: Name): Promise<ReportsByName[Name]> {
  return (name === 'metrics' ? node.metrics() : await node.service.safeToStop(node.id)) as ReportsByName[Name];
}

export interface NodeHandle {
  readonly transport: LocalTransport;
  readonly events: EventEmitter<NodeHandleEvents>;
  readonly state: NodeState;
  /** Undefined if the node runs in another process or thread. */
  readonly node: KvNode | undefined;
  /** Resolves when the cluster has an id and a leader is known. Undefined means no timeout. */
  ready(timeoutMs: number | undefined): Promise<void>;
  report<Name extends ReportName>(name: Name): Promise<ReportsByName[Name]>;
  close(): Promise<void>;
}

export function localNodeHandle(node: KvNode): NodeHandle {
  const events = new EventEmitter<NodeHandleEvents>();
  node.events.on('leader', (leader) => events.emit('leader', leader));
  node.events.on('state', (role, term) => events.emit('state', role, term));
  node.events.on('failed', (error) => events.emit('failed', error));
  node.service.whenFormed(() => events.emit('status'));
  return {
    transport: new LocalTransport(node.service),
    events,
    state: node.service,
    node,
    ready: (timeoutMs) => node.ready(timeoutMs),
    report: (name) => reportOf(node, name),
    close: () => node.close(),
  };
}

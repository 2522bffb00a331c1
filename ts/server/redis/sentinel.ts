// Every node also acts as a Redis Sentinel, which lets clients find another node when theirs fails. The Raft leader is
// reported as the master. Any node serves every command, so reporting a stale master costs an extra hop but loses no
// data.
import type { Broker } from './broker.js';
import type { Command, Commands } from './command.js';
import { discoverRedisNodes, type RedisNode } from './discovery.js';
import { array, bulk, map, type Reply, throwRedisError } from './replies.js';
import type { RedisService } from './service.js';

/**
 * Clients may ask for any master name. The `+switch-master` event, which announces a new master, is published for at
 * most this many names.
 */
const MASTER_NAMES_MAX = 16;
const NAME_BYTES_MAX = 128;

interface Topology {
  readonly name: string;
  readonly master: RedisNode;
  /** All nodes except this one, which may include `master`. They are reported as the other sentinels. */
  readonly others: readonly RedisNode[];
}

export class Sentinel {
  readonly #service: RedisService;
  readonly #broker: Broker;
  /** For each master name, the node that clients were last told is the master. `onLeaderChange` compares against it. */
  readonly #reportedMasters = new Map<string, RedisNode>();

  constructor(service: RedisService, broker: Broker) {
    this.#service = service;
    this.#broker = broker;
  }

  /**
   * Returns the master and the other nodes, as Sentinel reports them under the master name `name`.
   *
   * @throws RedisError if no leader is known. This node may be partitioned, and the error makes the client try another
   *   node.
   */
  async topology(name: string): Promise<Topology> {
    const nodes = await discoverRedisNodes(this.#service);
    const master = chooseMaster(nodes) ?? throwRedisError('TRYAGAIN this node has no known leader');
    if (!this.#reportedMasters.has(name) && this.#reportedMasters.size < MASTER_NAMES_MAX)
      this.#reportedMasters.set(name, master);
    return { name, master, others: nodes.filter(({ isSelf }) => !isSelf) };
  }

  /** Publishes `+switch-master` to this node's subscribers for each name whose master has changed. */
  async onLeaderChange(): Promise<void> {
    if (this.#reportedMasters.size === 0) return;
    const master = chooseMaster(await discoverRedisNodes(this.#service));
    for (const [name, previous] of this.#reportedMasters) {
      if (master === undefined || master.nodeId === previous.nodeId) continue;
      this.#reportedMasters.set(name, master);
      const message = [name, previous.host, previous.port, master.host, master.port].join(' ');
      // Pattern subscribers receive the message only if their pattern names it, so `PSUBSCRIBE *` does not.
      void this.#broker.deliver('+switch-master', message, (pattern) => pattern.includes('switch-master'));
    }
  }
}

/** Prefers the Raft leader. If the leader has no Redis listener, picks any node that knows a leader. */
function chooseMaster(nodes: readonly RedisNode[]): RedisNode | undefined {
  return nodes.find(({ isLeader }) => isLeader) ?? nodes.find(({ hasLeader }) => hasLeader);
}

function describeNode(
  resp3: boolean,
  { host, port, nodeId }: RedisNode,
  extraFields: Record<string, string | number>,
): Reply {
  const fields = Object.entries({
    name: `${host}:${port}`,
    ip: host,
    port,
    // A Redis run id has 40 characters.
    runid: String(nodeId).padStart(40, '0'),
    ...extraFields,
  });
  return map(resp3, Object.fromEntries(fields.map(([name, value]) => [name, bulk(String(value))])));
}

function describeMaster({ name, master, others }: Topology, resp3: boolean): Reply {
  return describeNode(resp3, master, { name, flags: 'master', 'num-slaves': 0, 'num-other-sentinels': others.length });
}

/**
 * Builds a SENTINEL subcommand. `arity` counts all words, including SENTINEL. The third word is the master name, and
 * 'eraft' is used if there is none.
 */
function topologyCommand(arity: number, reply: (topology: Topology, resp3: boolean) => Reply): Command {
  return {
    arity,
    ordering: 'read',
    run: async ({ context, resp3 }, args) =>
      reply(await context.sentinel.topology(args[2]?.toString('latin1', 0, NAME_BYTES_MAX) ?? 'eraft'), resp3),
  };
}

/** Every node claims to be a master in ROLE and INFO, so the list of Redis replicas is empty. */
const NO_REPLICAS: Command = { arity: 3, run: () => array([]) };

export const SENTINEL_COMMANDS: Commands = {
  'sentinel|get-master-addr-by-name': topologyCommand(3, ({ master }) =>
    array([master.host, String(master.port)].map(bulk)),
  ),
  'sentinel|master': topologyCommand(3, describeMaster),
  'sentinel|masters': topologyCommand(2, (topology, resp3) => array([describeMaster(topology, resp3)])),
  'sentinel|sentinels': topologyCommand(3, ({ others }, resp3) =>
    array(others.map((redisNode) => describeNode(resp3, redisNode, { flags: 'sentinel' }))),
  ),
  'sentinel|replicas': NO_REPLICAS,
  'sentinel|slaves': NO_REPLICAS,
};

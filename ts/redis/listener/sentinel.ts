// Every node also acts as a Redis Sentinel, which lets clients find another node when theirs fails. The Raft leader is
// reported as the master. Any node serves every command, so reporting a stale master costs an extra hop but loses no
// data.
import type { Broker } from './broker.js';
import { discoverLostNodes, discoverRedisNodes, type RedisNode, type StatusSource } from './cluster-nodes.js';
import type { Handler, Handlers } from './command.js';
import { array, bulk, map, type Reply, throwRedisError } from './replies.js';
import type { Siblings } from './siblings.js';

/** Clients may ask for any master name. A change of the master is announced for at most this many names. */
const MASTER_NAMES_MAX = 16;
const NAME_BYTES_MAX = 128;
/**
 * After a failover, Redis Sentinel announces on this channel that the old master is now a replica. node-redis does not
 * receive `+switch-master`, and relies on this event.
 */
const NEW_REPLICA_CHANNEL = '+slave';

interface Topology {
  readonly name: string;
  readonly master: RedisNode;
  /** All nodes except this one, which may include `master`. They are reported as the other sentinels. */
  readonly others: readonly RedisNode[];
}

export class Sentinel {
  readonly #service: StatusSource;
  readonly #broker: Broker;
  /** The name that SENTINEL MASTERS reports. */
  readonly #masterName: string;
  /**
   * For each master name, the node that clients were last told is the master. The configured name is always present,
   * because a client may listen on this node after it has asked another one.
   */
  readonly #reportedMasters = new Map<string, RedisNode | undefined>();
  readonly #rememberOnSiblings: (name: string, master: RedisNode) => void;

  constructor(service: StatusSource, broker: Broker, siblings: Siblings, masterName: string) {
    this.#rememberOnSiblings = siblings.update('master', this.#tryRemember.bind(this));
    this.#service = service;
    this.#broker = broker;
    this.#masterName = masterName;
    this.#reportedMasters.set(masterName, undefined);
  }

  /**
   * Returns the master and the other nodes, as Sentinel reports them under the master name `name`.
   *
   * While no leader is known, the last master stays if it responds, and otherwise this node takes its place. Commands
   * wait there for a leader, or until the node finds itself isolated and closes its connections (outage.ts).
   *
   * @throws RedisError if this node is shutting down, and knows no other.
   */
  async topology(name = this.#masterName): Promise<Topology> {
    const nodes = await discoverRedisNodes(this.#service);
    const master =
      chooseMaster(nodes) ??
      nodes.find(({ nodeId }) => nodeId === this.#reportedMasters.get(name)?.nodeId) ??
      nodes.find(({ isSelf }) => isSelf) ??
      throwRedisError('TRYAGAIN this node is shutting down');
    if (this.#tryRemember(name, master)) this.#rememberOnSiblings(name, master);
    // The master comes last, because clients try the sentinels in order, and need them when the master has failed.
    const others = nodes.filter(({ isSelf }) => !isSelf).sort((a, b) => Number(a === master) - Number(b === master));
    return { name, master, others };
  }

  /** Records the master of a name that has none yet. Returns false if it has one, or if there are too many names. */
  #tryRemember(name: string, master: RedisNode): boolean {
    const hasRoom = this.#reportedMasters.has(name) || this.#reportedMasters.size < MASTER_NAMES_MAX;
    const isFirst = hasRoom && this.#reportedMasters.get(name) === undefined;
    if (isFirst) this.#reportedMasters.set(name, master);
    return isFirst;
  }

  /**
   * Tells this thread's subscribers about the new master, if the previous one is lost. Clients react by dropping their
   * connections, with any pops in flight. A previous master that responds keeps serving them, or closes them in order.
   */
  async onLeaderChange(): Promise<void> {
    const [nodes, lost] = await Promise.all([discoverRedisNodes(this.#service), discoverLostNodes(this.#service)]);
    const master = chooseMaster(nodes);
    if (master === undefined) return;
    for (const [name, previous] of this.#reportedMasters) {
      this.#reportedMasters.set(name, master);
      // If this node has not reported a master yet, any lost node may have been the one that clients use.
      if (!lost.some((id) => previous === undefined || id === previous.nodeId)) continue;
      const { host, port } = previous ?? master;
      // This event makes ioredis reconnect, so it is sent only for a change.
      if (master.nodeId !== previous?.nodeId)
        await this.#publish('+switch-master', [name, host, port, master.host, master.port]);
      // This event only makes node-redis ask again, which also removes a node that hangs from its list of sentinels.
      const replica = ['slave', `${host}:${port}`, host, port];
      await this.#publish(NEW_REPLICA_CHANNEL, [...replica, '@', name, master.host, master.port]);
    }
  }

  /** Pattern subscribers receive the event only if their pattern names it, so `PSUBSCRIBE *` does not. */
  #publish(channel: string, words: readonly (string | number)[]): Promise<void> {
    return this.#broker.deliver(channel, words.join(' '), (pattern) => pattern.includes(channel.slice(1)));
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

/** Builds a SENTINEL subcommand. Its third word, if any, is the master name. */
function topologyCommand(sentinel: Sentinel, reply: (topology: Topology, resp3: boolean) => Reply): Handler {
  return {
    ordering: 'sentinelQuery',
    run: async ({ resp3 }, args) =>
      reply(await sentinel.topology(args[2]?.toString('latin1', 0, NAME_BYTES_MAX)), resp3),
  };
}

/** Every node claims to be a master in ROLE and INFO, so the list of Redis replicas is empty. */
const NO_REPLICAS: Handler = { run: () => array([]) };

export function sentinelCommands(sentinel: Sentinel) {
  return {
    'sentinel|get-master-addr-by-name': topologyCommand(sentinel, ({ master }) =>
      array([master.host, String(master.port)].map(bulk)),
    ),
    'sentinel|master': topologyCommand(sentinel, describeMaster),
    'sentinel|masters': topologyCommand(sentinel, (topology, resp3) => array([describeMaster(topology, resp3)])),
    'sentinel|sentinels': topologyCommand(sentinel, ({ others }, resp3) =>
      array(others.map((redisNode) => describeNode(resp3, redisNode, { flags: 'sentinel' }))),
    ),
    'sentinel|replicas': NO_REPLICAS,
    'sentinel|slaves': NO_REPLICAS,
  } satisfies Handlers;
}

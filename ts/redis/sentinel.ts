// Every node also acts as a Redis Sentinel, which lets clients find another node when theirs fails. Any node serves
// every command, so reporting a stale master costs an extra hop but loses no data.
import type { Broker } from './broker.js';
import type { Command, Commands } from './command.js';
import { doorsOf, type KnownDoor } from './other-doors.js';
import { array, bulk, map, type Reply, refuse } from './replies.js';
import type { RedisService } from './service.js';

/** Clients may use any master name. `+switch-master` is published for at most this many names. */
const NAMES_MAX = 16;
const NAME_BYTES_MAX = 128;

interface View {
  readonly name: string;
  readonly master: KnownDoor;
  readonly others: readonly KnownDoor[];
}

export class Sentinel {
  readonly #service: RedisService;
  readonly #broker: Broker;
  /** The master that was last announced, or first reported, under each name. */
  readonly #told = new Map<string, KnownDoor>();

  constructor(service: RedisService, broker: Broker) {
    this.#service = service;
    this.#broker = broker;
  }

  /**
   * @throws RedisError if there is no leader. This node may be partitioned, and the error makes the client try another
   *   one.
   */
  async view(name: string): Promise<View> {
    const doors = await doorsOf(this.#service);
    const master = masterAmong(doors) ?? refuse('TRYAGAIN this node has no known leader');
    if (!this.#told.has(name) && this.#told.size < NAMES_MAX) this.#told.set(name, master);
    return { name, master, others: doors.filter(({ isOwn }) => !isOwn) };
  }

  async onLeaderChange(): Promise<void> {
    if (this.#told.size === 0) return;
    const master = masterAmong(await doorsOf(this.#service));
    for (const [name, old] of this.#told) {
      if (master === undefined || master.node === old.node) continue;
      this.#told.set(name, master);
      const news = [name, old.host, old.port, master.host, master.port].join(' ');
      void this.#broker.deliver('+switch-master', news, (pattern) => pattern.includes('switch-master'));
    }
  }
}

/** Prefers the leader. If it has no Redis listener, picks any node that has a leader. */
function masterAmong(doors: readonly KnownDoor[]): KnownDoor | undefined {
  return doors.find(({ leads }) => leads) ?? doors.find(({ isLed }) => isLed);
}

function described(resp3: boolean, { host, port, node }: KnownDoor, more: Record<string, string | number>): Reply {
  const fields = Object.entries({
    name: `${host}:${port}`,
    ip: host,
    port,
    runid: String(node).padStart(40, '0'),
    ...more,
  });
  return map(resp3, Object.fromEntries(fields.map(([name, value]) => [name, bulk(String(value))])));
}

function masterOf({ name, master, others }: View, resp3: boolean): Reply {
  return described(resp3, master, { name, flags: 'master', 'num-slaves': 0, 'num-other-sentinels': others.length });
}

function tells(arity: number, reply: (view: View, resp3: boolean) => Reply): Command {
  return {
    arity,
    lane: 'read',
    run: async ({ shared, resp3 }, words) =>
      reply(await shared.sentinel.view(words[2]?.toString('latin1', 0, NAME_BYTES_MAX) ?? 'eraft'), resp3),
  };
}

/** Every node reports the master role, so none is listed as a Redis replica. */
const NO_REPLICAS: Command = { arity: 3, run: () => array([]) };

export const SENTINEL: Commands = {
  'sentinel|get-master-addr-by-name': tells(3, ({ master }) => array([master.host, String(master.port)].map(bulk))),
  'sentinel|master': tells(3, masterOf),
  'sentinel|masters': tells(2, (view, resp3) => array([masterOf(view, resp3)])),
  'sentinel|sentinels': tells(3, ({ others }, resp3) =>
    array(others.map((door) => described(resp3, door, { flags: 'sentinel' }))),
  ),
  'sentinel|replicas': NO_REPLICAS,
  'sentinel|slaves': NO_REPLICAS,
};

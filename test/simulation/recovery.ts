// The liveness phase of a run: heals the faults, then checks that the cluster converges and serves requests again.

import { toLatin1 } from '../../ts/base/bytes.js';
import { META_GROUP } from '../../ts/proto/frame.js';
import { nodeOf } from '../../ts/proto/replica-ids.js';
import type { Prng } from '../../ts/simulation/chance.js';
import type { Trace } from '../../ts/simulation/trace.js';
import type { NetworkFaults } from '../../ts/simulation/weather.js';
import type { TransactionLockInfo } from '../../ts/storage/index.js';
import type { Atlas } from './atlas.js';
import type { Callers } from './callers.js';
import type { ClientNetwork } from './client-network.js';
import type { Cluster } from './cluster.js';
import type { Caretaker } from './members/caretaker.js';
import type { Operator } from './members/operator.js';
import type { Placer } from './members/placer.js';
import type { RunOptions } from './options.js';
import type { Pace } from './pace.js';
import { type Processes, RESTART_MS } from './processes.js';
import type { Replica } from './replica.js';
import type { Services } from './services.js';
import type { Watch } from './watch.js';
import type { GroupWorld } from './world.js';

const SERVE_MS = 3_000;

export interface RecoveryOptions {
  readonly options: RunOptions;
  readonly chance: Prng;
  readonly cluster: Cluster;
  readonly processes: Processes;
  readonly weather: NetworkFaults;
  readonly clients: ClientNetwork;
  readonly callers: Callers;
  readonly operator: Operator;
  readonly caretaker: Caretaker;
  readonly placer: Placer;
  readonly pace: Pace;
  readonly services: Services;
  readonly trace: Trace;
  /** Returns the fault budget of the current cluster. */
  readonly atlas: () => Atlas;
  readonly watch: () => Watch;
  /** The keys that the workload writes. */
  readonly keys: readonly string[];
  readonly onDefect: (error: unknown) => void;
}

export class Recovery {
  readonly #o: RecoveryOptions;

  constructor(options: RecoveryOptions) {
    this.#o = options;
  }

  /** Heals all transient faults. Unless `healAll` is set, a minority of the voters may stay down. */
  mend(): void {
    const { weather, clients, cluster, processes, operator, placer, trace } = this.#o;
    operator.stop();
    placer.stop();
    weather.clear();
    clients.heal();
    cluster.hub.heal();
    processes.abandoned = this.#drawAbandoned();
    trace.recordEvent(`faults are healed; nodes kept down: ${processes.abandoned.map(({ id }) => id)}`);
    for (const replica of cluster.replicas) this.#mendOne(replica);
  }

  /** Picks the nodes that stay down, leaving a quorum of intact voters. Picks none unless the membership is stable. */
  #drawAbandoned(): readonly Replica[] {
    const { options, chance, atlas, operator } = this.#o;
    const sound = chance.shuffled(atlas().sound);
    const conf = atlas().agreed;
    // With shards, any node may be needed for some shard's quorum.
    if (options.healAll || options.placeEveryMs > 0 || conf === null || !operator.isIdle) return [];
    if (
      !atlas()
        .membersOf(conf)
        .every((replica) => replica.hasBeenMember)
    )
      return [];
    return sound.filter(({ id }) => conf.isVoter(id)).slice(Math.floor(conf.allVoters.length / 2) + 1);
  }

  #mendOne(replica: Replica): void {
    const { processes } = this.#o;
    replica.stalled = false;
    replica.slowness = 1;
    replica.limit(-1);
    replica.failStore(0, 0);
    replica.resume();
    if (processes.abandoned.includes(replica)) this.#o.pace.task(() => replica.crash());
    else if (replica.node === null) processes.start(replica);
    // A power loss during a snapshot operation does not fail the node, so its disk would stay dead without a crash.
    else if (processes.excuses.needsCrash(replica)) processes.fell(replica, 'power', RESTART_MS);
  }

  async recover(): Promise<void> {
    const { options, callers, cluster, pace, operator, caretaker, placer, keys } = this.#o;
    await pace.until('a leader', () => cluster.leader() !== 0);
    await pace.until('all membership changes and joins to finish', () => operator.isIdle);
    await pace.until('all split and move requests to finish', () => placer.isIdle);
    if (options.placeEveryMs > 0)
      await pace.until('the replacement of all nodes with wiped disks', () => caretaker.isDone);
    const before = callers.answered;
    await pace.pass(SERVE_MS);
    if (keys.some(this.#isServed)) await pace.until('any call to succeed', () => callers.answered > before);
    callers.stopped = true;
    await pace.until('all calls to finish', () => callers.underWay === 0);
    await this.#o.services.finish(
      pace,
      this.#o.watch().groups.every(({ group }) => !this.#o.atlas().isDead(group)),
    );
    if (this.#canRepair) await pace.until('log repair to finish', () => !this.#members.some(({ repairing }) => repairing));
    await pace.until('all members to apply the whole log of the meta group', () => this.#converged());
    // The meta group is excluded, because some of its members may be lost.
    const isShard = ({ group }: GroupWorld): boolean => group !== META_GROUP && !this.#o.atlas().isDead(group);
    const shards = this.#o.watch().groups.filter(isShard);
    await pace.until('all replicas of each shard to apply its whole log', () => shards.every((shard) => this.#isSettled(shard)));
    await pace.until('all transaction locks to be resolved', () => this.#loans.every((loan) => this.#isStuck(loan)));
    // A client keeps retrying a write with unknown outcome (ts/client/writes/pipeline.ts), even if its shard is lost.
    const isIdle = keys.every(this.#isServed) ? holdsNothing : awaitsNoLog;
    await pace.until('all nodes to have no pending requests', () => this.#core.every(isIdle));
    this.#o.watch().look(this.#core);
    let read = false;
    callers.readAll(this.#isServed).then(
      () => {
        read = true;
      },
      (error: unknown) => this.#o.onDefect(error),
    );
    await pace.until('the final reads', () => read);
  }

  /** Returns whether the key's shard is alive and the key is not locked for a lost coordinator. */
  readonly #isServed = (key: string): boolean =>
    !this.#isLost(key) &&
    !this.#loans.some(
      ({ home, first, last }) => this.#o.atlas().isDead(home) && toLatin1(first) <= key && key <= toLatin1(last),
    );

  #isLost(key: string): boolean {
    return this.#o.atlas().isDead(this.#o.watch().groupOf(key));
  }

  /** The open transaction locks of all live groups, according to their leaders. */
  get #loans(): readonly TransactionLockInfo[] {
    return this.#o
      .watch()
      .groups.flatMap(({ group, holdings }) => (this.#o.atlas().isDead(group) ? [] : holdings))
      .flatMap(({ raft, node, group }) => (raft?.role === 'leader' ? (node.storage?.stateMachine.transactionLocks(group) ?? []) : []));
  }

  /** Returns whether the lock's coordinator or a shard with one of its keys is lost. Resolving it needs all of them. */
  #isStuck({ home, first, last }: TransactionLockInfo): boolean {
    const [from, to] = [toLatin1(first), toLatin1(last)];
    const keys = [from, to, ...this.#o.keys.filter((key) => key > from && key < to)];
    return this.#o.atlas().isDead(home) || keys.some((key) => this.#isLost(key));
  }

  /** The members of the leader's configuration. Empty while there is no leader. */
  get #members(): readonly Replica[] {
    const { cluster, atlas } = this.#o;
    const leader = cluster.leader();
    const conf = leader === 0 ? null : cluster.process(leader).conf;
    return conf === null ? [] : atlas().membersOf(conf);
  }

  get #core(): readonly Replica[] {
    const { atlas, processes } = this.#o;
    return this.#members.filter((replica) => !atlas().isLost(replica) && !processes.abandoned.includes(replica));
  }

  /**
   * Whether log repair must be able to finish. It may need all other members, and two damaged nodes wait for each
   * other.
   */
  get #canRepair(): boolean {
    const { cluster, atlas, processes } = this.#o;
    const members = this.#members;
    const lost = members.filter((replica) => atlas().isLost(replica));
    const conf = cluster.leader() === 0 ? null : cluster.process(cluster.leader()).conf;
    const allRun = members.length === (conf?.allVoters.length ?? 0) + (conf?.learners.length ?? 0);
    return processes.abandoned.length === 0 && allRun && lost.length === 1 && lost.every(({ repairing }) => repairing);
  }

  /** Returns whether the shard has a leader, and all members with intact disks have applied its whole log. */
  #isSettled({ holdings }: GroupWorld): boolean {
    const leaders = holdings.flatMap(({ raft }) => (raft?.role === 'leader' ? raft : []));
    const [leader] = leaders.sort((a, b) => b.term - a.term);
    if (leader === undefined) return false;
    const { conf, lastIndex } = leader;
    const lost = new Set(
      this.#o.cluster.replicas.filter((replica) => this.#o.atlas().isLost(replica)).map(({ id }) => id),
    );
    const holds = (id: number): boolean =>
      lost.has(nodeOf(id)) ||
      holdings.some((holding) => holding.id === id && holding.core?.applier.applied === lastIndex);
    return !conf.isJoint && [...conf.allVoters, ...conf.learners].every(holds);
  }

  #converged(): boolean {
    const { cluster } = this.#o;
    const leader = cluster.leader();
    if (leader === 0) return false;
    const last = cluster.process(leader).raft?.lastIndex ?? 0;
    return this.#core.every(({ host, raft }) => raft?.commit === last && host?.group.applier.applied === last);
  }
}

/** Returns whether the node holds no requests. Forwarded requests are ignored, as they are cleaned up only in bulk. */
function holdsNothing(replica: Replica): boolean {
  return awaitsNoLog(replica) && (replica.node?.service.gauges.framesWaitingForLeader ?? 0) === 0;
}

/** Like `hasNoPendingRequests`, but also ignores requests that wait for a leader. */
function awaitsNoLog({ node }: Replica): boolean {
  if (node === null) return true;
  const { proposalsInFlight, txnStepsInFlight, readsWaiting } = node.service.gauges;
  return proposalsInFlight + txnStepsInFlight + readsWaiting === 0;
}

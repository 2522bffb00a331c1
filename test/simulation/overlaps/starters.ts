// Starts operations and faults. Each one prefers the nodes and the shard of an operation that is in progress.
import { META_GROUP } from '../../../ts/proto/frame.js';
import type { Prng } from '../../../ts/simulation/prng.js';
import type { BackupWorkload } from '../backup-workload.js';
import type { AlteredData } from '../divergence/altered-data.js';
import type { SimulationContext } from '../faults/context.js';
import { corruptLog } from '../faults/disk.js';
import type { FaultName } from '../faults/names.js';
import { corruptStore, drawStoreDamage } from '../faults/store.js';
import type { GroupChecker } from '../group-checker.js';
import type { InvariantChecker } from '../invariant-checker.js';
import type { MembershipChanger } from '../members/membership-changer.js';
import { type PlacementChanger, toBase64 } from '../members/placement-changer.js';
import type { RollingUpgrader } from '../members/rolling-upgrader.js';
import type { SimulatedNode } from '../node.js';
import type { ProcessSupervisor } from '../process-supervisor.js';
import type { ShardCopies } from '../shard-copies.js';
import { startLongOutage } from './long-outage.js';
import { type Activity, FAULTS_BY_KIND } from './names.js';
import type { ActivePhase } from './phases.js';
import type { Rollbacks } from './rollbacks.js';

const SHARDS_MAX = 6;
/** A removal leaves at least this many members. Otherwise a node joins instead. */
const MEMBERS_MIN = 3;
/** With this many replicas, the fault budget allows damage to the store or the log of any one of them. */
const REDUNDANT_REPLICAS = 3;
/** The mean time until a node with a damaged log restarts. It is short, so that its replacement meets the same phase. */
const LOG_DAMAGE_DOWN_MS = 150;
/** A move supersedes the previous one of its shard. A move onto a damaged node gets this long, to outlast an outage. */
const MOVE_PROTECTION_MS = 5_000;

/** What an activity is aimed at. No nodes means any node. */
export type Focus = Pick<ActivePhase, 'nodes' | 'group'>;

export interface StartersDeps {
  readonly sim: SimulationContext;
  readonly prng: Prng;
  readonly checker: () => InvariantChecker;
  readonly copies: ShardCopies;
  readonly supervisor: ProcessSupervisor;
  readonly placementChanger: PlacementChanger;
  readonly membershipChanger: MembershipChanger;
  readonly alteredData: AlteredData;
  readonly upgrader: RollingUpgrader;
  readonly backupWorkload: BackupWorkload;
  readonly rollbacks: Rollbacks;
  readonly splitKeys: readonly string[];
  /** Returns false if the fault has found no target. */
  readonly injectFault: (name: FaultName, targets: readonly SimulatedNode[]) => boolean;
  readonly trace: (text: string) => void;
}

const hasDamage = ({ storeCondition }: SimulatedNode): boolean => storeCondition.phase !== 'intact';

export class Starters {
  readonly #deps: StartersDeps;
  /** The time before which each shard is not moved again. */
  readonly #protectedUntil = new Map<number, number>();

  constructor(deps: StartersDeps) {
    this.#deps = deps;
  }

  /** Returns false if the activity is not possible now. */
  start(activity: Activity, focus: Focus): boolean {
    const { injectFault, backupWorkload } = this.#deps;
    switch (activity) {
      case 'rebuild':
        return this.#damageStores(focus);
      case 'replacement':
        return this.#damageLog(focus);
      case 'split':
        return this.#split(focus);
      case 'move':
        return this.#restoreRedundancy(focus) || this.#move(focus);
      case 'replica-count':
        return this.#changeReplicaCount();
      case 'decommission':
        return this.#decommission(focus);
      case 'snapshot':
        return injectFault('force-snapshot', focus.nodes);
      case 'transaction':
        return false; // the clients start them all the time
      case 'backup':
        return backupWorkload.startNow();
      case 'divergence':
        return this.#deps.alteredData.alter(this.#ranked(this.#members, focus), focus.group);
      case 'upgrade':
        return this.#deps.upgrader.step(focus.nodes);
      case 'dead-node':
        return this.#keepNodeDown(focus);
      case 'rollback':
        return this.#deps.rollbacks.start(this.#deps.prng.shuffled(focus.nodes));
      default:
        return this.#injectFault(activity, focus);
    }
  }

  #injectFault(kind: keyof typeof FAULTS_BY_KIND, focus: Focus): boolean {
    const { sim, prng, injectFault } = this.#deps;
    if (sim.options.serialOutages && this.#members.some(({ running, clock }) => !running || clock?.paused))
      return false;
    return injectFault(prng.pick<FaultName>(FAULTS_BY_KIND[kind]), focus.nodes);
  }

  /** Returns `nodes` in random order, but usually with those of the focus first. */
  #ranked(nodes: readonly SimulatedNode[], focus: Focus): SimulatedNode[] {
    const { prng } = this.#deps;
    const shuffled = prng.shuffled(nodes);
    const isFocused = (node: SimulatedNode): number => Number(focus.nodes.includes(node));
    return prng.chance(0.8) ? shuffled.sort((a, b) => isFocused(b) - isFocused(a)) : shuffled;
  }

  get #shards(): GroupChecker[] {
    const { groups } = this.#deps.checker();
    return groups.filter(({ group }) => group !== META_GROUP);
  }

  get #members(): SimulatedNode[] {
    const { checker, copies } = this.#deps;
    return checker().groups.flatMap((group) => (group.group === META_GROUP ? copies.membersOf(group) : []));
  }

  /** Returns the shard of the focus, or else the shards on its nodes, or else all shards. */
  #shardsIn({ group, nodes }: Focus): GroupChecker[] {
    const all = this.#shards;
    const named = all.filter((shard) => shard.group === group);
    const onNodes = all.filter((shard) => this.#deps.copies.membersOf(shard).some((node) => nodes.includes(node)));
    return [named, onNodes].find(({ length }) => length > 0) ?? all;
  }

  /** Damages one store, or as many as the fault budget allows. */
  #damageStores(focus: Focus): boolean {
    const { sim, prng, trace } = this.#deps;
    const wanted = prng.pick([1, Number.POSITIVE_INFINITY]);
    let count = 0;
    for (const node of this.#ranked(this.#members, focus)) {
      const damage = drawStoreDamage(sim);
      if (count === wanted || !sim.faultBudget.canDamageStore(node, damage)) continue;
      trace(corruptStore(sim, node, damage));
      count++;
    }
    return count > 0;
  }

  #damageLog(focus: Focus): boolean {
    const { sim, prng, trace } = this.#deps;
    const victim = this.#ranked(this.#members, focus).find((node) =>
      sim.faultBudget.canDamageLog(node, sim.options.replicasMin),
    );
    if (victim !== undefined) trace(corruptLog(sim, victim, prng.exponential(LOG_DAMAGE_DOWN_MS)));
    return victim !== undefined;
  }

  /** One node at a time stays down. It has a replica of a shard, so that there is something to replace. */
  #keepNodeDown(focus: Focus): boolean {
    const { sim, prng, supervisor, copies, trace } = this.#deps;
    if (supervisor.keptDown.some((node) => sim.nodes.includes(node))) return false;
    const hosts = this.#shards.flatMap((shard) => copies.membersOf(shard));
    const victim = this.#ranked(this.#members, focus).find((node) => node.running && hosts.includes(node));
    if (victim !== undefined) trace(startLongOutage(sim, supervisor, prng, victim));
    return victim !== undefined;
  }

  #split(focus: Focus): boolean {
    const { prng, checker, splitKeys, placementChanger } = this.#deps;
    if (this.#shards.length >= SHARDS_MAX) return false;
    const groups = this.#shardsIn(focus).map(({ group }) => group);
    const unused = splitKeys.filter((key) => !placementChanger.isShardStart(key));
    const keys = unused.filter((key) => groups.length === 0 || groups.includes(checker().groupOf(key)));
    if (keys.length === 0) return false;
    return placementChanger.request({ type: 'split', key: toBase64(prng.pick(keys)), force: true });
  }

  /**
   * Usually gives a shard with few replicas more of them, unless a node of the focus is damaged. Such shards would
   * otherwise accumulate, until no node may be damaged any more.
   */
  #restoreRedundancy(focus: Focus): boolean {
    const { prng, copies, placementChanger } = this.#deps;
    const shard = prng
      .shuffled(this.#movable(this.#shards))
      .find((each) => copies.membersOf(each).length < REDUNDANT_REPLICAS);
    if (shard === undefined || focus.nodes.some(hasDamage) || prng.chance(0.2)) return false;
    const ranked = this.#ranked(this.#members, { nodes: copies.membersOf(shard) });
    const nodes = ranked.slice(0, REDUNDANT_REPLICAS).map(({ id }) => id);
    return placementChanger.request({ type: 'move', shard: shard.group, nodes, force: true });
  }

  /** Moves a shard onto the nodes of the focus, or sometimes away from them. */
  #move(focus: Focus): boolean {
    const { sim, prng, placementChanger } = this.#deps;
    const shards = this.#movable(this.#shardsIn(focus));
    if (shards.length === 0) return false;
    const ranked = this.#ranked(this.#members, focus);
    if (prng.chance(0.2)) ranked.reverse();
    const nodes = ranked.slice(0, Math.max(sim.options.replicasMin, prng.pick([1, 1, 1, 2, 3])));
    const shard = prng.pick(shards).group;
    if (nodes.every(hasDamage)) this.#protectedUntil.set(shard, sim.now() + MOVE_PROTECTION_MS);
    return placementChanger.request({ type: 'move', shard, nodes: nodes.map(({ id }) => id), force: true });
  }

  #movable(shards: readonly GroupChecker[]): GroupChecker[] {
    return shards.filter(({ group }) => this.#deps.sim.now() >= (this.#protectedUntil.get(group) ?? 0));
  }

  /** Also releases a shard, because a pinned shard ignores the count. */
  #changeReplicaCount(): boolean {
    const { sim, prng, placementChanger } = this.#deps;
    // The replicas of a dead node are replaced only if there is a spare node.
    const countMax = this.#members.length - Number(sim.options.overlaps.includes('dead-node'));
    const counts = [1, 2, 3, 4, 5].filter((count) => count >= sim.options.replicasMin && count <= countMax);
    if (counts.length === 0 || this.#shards.length === 0) return false;
    placementChanger.request({ type: 'release', shard: prng.pick(this.#shards).group, force: true });
    return placementChanger.request({ type: 'replicas', count: prng.pick(counts), force: true });
  }

  #decommission(focus: Focus): boolean {
    const { membershipChanger, prng, sim } = this.#deps;
    if (sim.options.membershipEveryMs === 0) return false;
    if (this.#members.length > MEMBERS_MIN)
      return this.#ranked(this.#members, focus).some(({ id }) => membershipChanger.remove(id, prng.chance(0.5)));
    if (membershipChanger.isIdle) membershipChanger.addNode();
    return false;
  }
}

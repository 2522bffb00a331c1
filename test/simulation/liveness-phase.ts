// The second phase of a simulated run: heals the faults, then checks that the cluster converges and serves requests
// again.
//
// Data loss cannot be healed, and the fault budget (fault-budget.ts) tracks it. A *lost node* has lost data that it had
// acknowledged; the other nodes are *intact*. A *lost shard* has permanently lost its quorum. Its keys stay
// unavailable, and so do keys that are locked for a cross-shard transaction which it coordinates.
//
// "The leader" is that of the meta group.

import { toLatin1 } from '../../ts/base/bytes.js';
import { META_GROUP } from '../../ts/proto/frame.js';
import { nodeOf } from '../../ts/proto/replica-ids.js';
import type { NetworkFaults } from '../../ts/simulation/network-faults.js';
import type { Prng } from '../../ts/simulation/prng.js';
import type { Trace } from '../../ts/simulation/trace.js';
import type { TransactionLockInfo } from '../../ts/storage/index.js';
import { Availability, type AvailabilityDeps, type UnavailabilityCause } from './availability.js';
import type { ClientLoops } from './client-loops.js';
import type { ClientNetwork } from './client-network.js';
import type { Cluster } from './cluster.js';
import type { CoordinationWorkload } from './coordination-workload.js';
import type { DivergenceRepairer } from './divergence/repairer.js';
import type { FaultBudget } from './fault-budget.js';
import type { RunEvent } from './faults/context.js';
import type { GroupChecker } from './group-checker.js';
import type { InvariantChecker } from './invariant-checker.js';
import { groupsAwaitingReplacement } from './members/dead-node-replacement.js';
import type { MembershipChanger } from './members/membership-changer.js';
import type { NodeReplacer } from './members/node-replacer.js';
import { hasPendingVoteMove } from './members/pending-vote-moves.js';
import type { PlacementChanger } from './members/placement-changer.js';
import type { RollingUpgrader } from './members/rolling-upgrader.js';
import { watchForSlowLearner } from './members/slow-learners.js';
import type { SimulatedNode } from './node.js';
import { type ProcessSupervisor, RESTART_MS } from './process-supervisor.js';
import type { ReadinessCheck } from './readiness-check.js';
import type { RunOptions } from './run-options.js';
import type { ShardCopies } from './shard-copies.js';
import { RecoveryNotPromised, type TimeStepper } from './time-stepper.js';
import type { WorkloadRunner } from './workload-runner.js';

/** Lagging replicas must apply this many entries per liveness timeout. */
const CATCH_UP_ENTRIES_MIN = 200;
/** If `appendBytesMax` exceeds this, replicas must catch up within one timeout. */
const TINY_APPEND_BYTES = 500;
/** An append of this size holds only one or two entries of a run with large values. */
const SMALL_APPEND_BYTES = 4_096;
/** With tiny appends, the clients run for at least this long before a slow learner may catch up without their load. */
const TINY_APPEND_WAIT_MS = 15_000;

export interface LivenessPhaseDeps {
  readonly options: RunOptions;
  readonly prng: Prng;
  readonly cluster: Cluster;
  readonly supervisor: ProcessSupervisor;
  readonly networkFaults: NetworkFaults;
  readonly clientNetwork: ClientNetwork;
  readonly workloadRunner: WorkloadRunner;
  readonly membershipChanger: MembershipChanger;
  readonly nodeReplacer: NodeReplacer;
  readonly placementChanger: PlacementChanger;
  readonly repairer: DivergenceRepairer;
  readonly upgrader: RollingUpgrader;
  readonly stepper: TimeStepper;
  /** The workload that exercises key expiry and watches. */
  readonly coordination: CoordinationWorkload;
  /** The loops of the workloads that accompany the main one. */
  readonly loops: ClientLoops;
  readonly readiness: ReadinessCheck;
  readonly trace: Trace;
  /** Returns the fault budget of the current cluster. */
  readonly faultBudget: () => FaultBudget;
  readonly checker: () => InvariantChecker;
  readonly copies: ShardCopies;
  /** Makes the node's damaged store readable again. */
  readonly withdrawDamage: (node: SimulatedNode) => void;
  readonly report: (event: RunEvent) => void;
  /** The keys that the workload writes. */
  readonly keys: readonly string[];
}

export class LivenessPhase {
  /** True if a group has stalled beyond the promise while nodes were down. */
  hasExcusedStall = false;
  readonly #deps: LivenessPhaseDeps;
  /** By group, the index that all replicas must apply. See `#targetIndex`. */
  readonly #targetIndexes = new Map<number, number>();

  constructor(deps: LivenessPhaseDeps) {
    this.#deps = deps;
  }

  /** Heals all transient faults. Unless `options.healAll` is set, a minority of the nodes may stay down. */
  healFaults(): void {
    const { networkFaults, clientNetwork, cluster, supervisor, membershipChanger, placementChanger, trace } =
      this.#deps;
    membershipChanger.stop();
    placementChanger.stop();
    networkFaults.clear();
    clientNetwork.healAll();
    cluster.hub.heal();
    supervisor.keptDown = this.#hasShards ? this.#drawMinority() : this.#drawNodesKeptDown();
    trace.recordEvent(`faults are healed; nodes kept down: ${supervisor.keptDown.map(({ id }) => id)}`);
    for (const node of cluster.nodes) this.#healNode(node);
  }

  /** In a run with shards, any node may be needed for some quorum, so these nodes return after `#awaitAvailability`. */
  #drawMinority(): readonly SimulatedNode[] {
    const { options, prng, checker, copies, supervisor } = this.#deps;
    if (supervisor.keptDown.length > 0) return supervisor.keptDown; // a long outage continues
    if (options.healAll) return [];
    const [metaGroup] = checker().groups;
    const members =
      metaGroup === undefined ? [] : copies.membersOf(metaGroup).filter(({ startup }) => startup === null);
    return prng.shuffled(members).slice(0, Math.floor((members.length - 1) / 2));
  }

  /** Picks the nodes that stay down, leaving a quorum of intact voters. Picks none unless the membership is stable. */
  #drawNodesKeptDown(): readonly SimulatedNode[] {
    const { options, prng, faultBudget, membershipChanger } = this.#deps;
    const intactNodes = prng.shuffled(faultBudget().intactNodes);
    const conf = faultBudget().stableConf;
    // `conf` is null while the membership may be changing.
    if (options.healAll || conf === null || !membershipChanger.isIdle) return [];
    if (
      !faultBudget()
        .membersOf(conf)
        .every((node) => node.hasBeenMember)
    )
      return [];
    // Every member has finished joining at this point. The first `quorumSize` intact voters stay up.
    const quorumSize = Math.floor(conf.allVoters.length / 2) + 1;
    return intactNodes.filter(({ id }) => conf.isVoter(id)).slice(quorumSize);
  }

  #healNode(node: SimulatedNode): void {
    const { supervisor } = this.#deps;
    node.isDiskStalled = false;
    node.diskSlowdown = 1;
    node.diskSpace = undefined;
    node.limitCapacity(-1); // unlimited
    node.failStore(/* writes */ 0, /* flushes */ 0); // cancels pending RocksDB failures
    node.resume();
    if (supervisor.keptDown.includes(node)) this.#deps.stepper.enqueueTask(() => node.crash());
    else if (node.kvNode === null) supervisor.start(node);
    // After a simulated power loss, the disk fails all calls until the node is crashed. If the loss hit a snapshot
    // operation, the node keeps running, so nothing else would restart it.
    else if (supervisor.expectedFailures.needsCrash(node)) supervisor.killAndRestart(node, 'power', RESTART_MS);
  }

  /**
   * Waits until each group is available, or has an accepted cause not to be. Returns those causes. A group that has no
   * quorum of running, intact stores usually recovers too, but that is not promised.
   */
  async #awaitAvailability(): Promise<ReadonlySet<UnavailabilityCause | undefined>> {
    const { cluster, faultBudget, stepper, supervisor, trace, report } = this.#deps;
    const unavailable = () => new Availability(this.#availabilityDeps).unavailable;
    const unexplained = () => unavailable().flatMap(({ group, cause }) => (cause === undefined ? group : []));
    // Wait for the nodes that are restarting, so that their absence is not accepted as a cause of unavailability.
    const isSettled = (node: SimulatedNode): boolean =>
      supervisor.keptDown.includes(node)
        ? node.kvNode === null
        : node.running || !node.hasBeenMember || faultBudget().isLost(node);
    const isBeyondPromise = (): boolean => cluster.nodes.every(isSettled) && this.#allLackIntactQuorum(unexplained());
    await stepper.runUntil(
      () => `groups [${unexplained()}] to become available, with an intact copy and a quorum of intact logs`,
      () => cluster.nodes.every(isSettled) && unexplained().length === 0,
      isBeyondPromise,
    );
    for (const { group, cause } of unavailable()) {
      trace.log(`group ${group} stays unavailable: ${cause}`);
      report({ event: 'group-unavailable', cause });
    }
    return new Set(unavailable().map(({ cause }) => cause));
  }

  #allLackIntactQuorum(groups: readonly number[]): boolean {
    const { checker, copies } = this.#deps;
    return checker().groups.every((group) => !groups.includes(group.group) || !copies.hasIntactQuorum(group));
  }

  get #availabilityDeps(): AvailabilityDeps {
    const { cluster, checker, faultBudget, copies } = this.#deps;
    return { nodes: cluster.nodes, groups: checker().groups, faultBudget: faultBudget(), copies };
  }

  /** Waits until the shards have left the nodes that stay down, unless `replaceAfterMs` is longer than a run. */
  async #awaitReplacementOfDeadNodes(): Promise<void> {
    const { options, supervisor, placementChanger, stepper, trace } = this.#deps;
    if (options.replaceAfterMs >= options.safetyMs) return;
    const dead = supervisor.keptDown;
    const awaiting = () => groupsAwaitingReplacement(this.#availabilityDeps, dead, placementChanger.replicaCountMax);
    const describe = () => `groups [${awaiting()}] to replace their replicas on nodes ${dead.map(({ id }) => id)}`;
    trace.log(`waiting for ${describe()}`);
    const isBeyondPromise = () => this.#allLackIntactQuorum([META_GROUP]) || this.#allLackIntactQuorum(awaiting());
    await stepper.runUntil(describe, () => awaiting().length === 0, isBeyondPromise);
  }

  /** If no recovery is promised without the nodes that are down, it is checked after they have returned. */
  async #awaitRecoveryDuringOutage(): Promise<void> {
    try {
      await this.#awaitAvailability();
      await this.#awaitReplacementOfDeadNodes();
    } catch (error) {
      if (!(error instanceof RecoveryNotPromised)) throw error;
      this.hasExcusedStall = true;
    }
  }

  /** Checks availability, and then removes each cause of unavailability that is not permanent. */
  async #restoreAvailability(): Promise<void> {
    const { cluster, supervisor, trace, withdrawDamage } = this.#deps;
    if (this.#hasShards && supervisor.keptDown.length > 0) {
      await this.#awaitRecoveryDuringOutage();
      const returning = supervisor.keptDown;
      trace.recordEvent(`nodes ${returning.map(({ id }) => id)} return`);
      supervisor.keptDown = [];
      for (const node of returning) supervisor.start(node);
    }
    const causes = await this.#awaitAvailability();
    if (!causes.has('intact-copy-outdated')) return;
    for (const node of cluster.nodes) if (node.storeCondition.isDamageKnown) withdrawDamage(node);
  }

  /** Waits for each sign of recovery in turn. `runUntil` reports a liveness violation if one takes too long. */
  async awaitRecovery(): Promise<void> {
    const { workloadRunner, cluster, stepper, membershipChanger, nodeReplacer, placementChanger, keys } = this.#deps;
    await this.#restoreAvailability();
    await stepper.runUntil('a leader', () => cluster.leader() !== 0);
    await this.#awaitMembershipChangesUnderLoad();
    await stepper.runUntil('all split and move requests to finish', () => placementChanger.isIdle);
    await this.#awaitReplacementsUnderLoad();
    await this.#deps.upgrader.finish(stepper);
    const succeededBefore = workloadRunner.succeeded;
    await stepper.runFor(this.#deps.options.serveMs);
    if (keys.some(this.#isServed))
      await stepper.runUntil('any call to succeed', () => workloadRunner.succeeded > succeededBefore);
    workloadRunner.stopped = true;
    this.#deps.loops.stop();
    await stepper.runUntil('all calls to finish', () => workloadRunner.inFlight === 0 && this.#deps.loops.isIdle);
    await this.#deps.coordination.finish(
      stepper,
      /* mayWait */ this.#deps.checker().groups.every(({ group }) => !this.#deps.faultBudget().isShardLost(group)),
    );
    await this.#awaitCatchUp(
      'a new member to catch up',
      () => membershipChanger.isIdle || this.#hasMetaGroupConverged(),
    );
    await stepper.runUntil('the remaining membership changes to finish', () => membershipChanger.isIdle);
    if (!nodeReplacer.isDone)
      await this.#awaitProgress('a slow replacement', () => this.#hasMetaGroupConverged() && nodeReplacer.isDone);
    await stepper.runUntil(
      'the votes to move to healthy learners',
      () => !hasPendingVoteMove(cluster, this.#deps.options),
    );
    this.#targetIndexes.clear();
    await this.#awaitCatchUp('all members to apply the whole log of the meta group', () =>
      this.#hasMetaGroupConverged(),
    );
    // The meta group was checked separately above.
    const isLiveShard = ({ group }: GroupChecker): boolean =>
      group !== META_GROUP && !this.#deps.faultBudget().isShardLost(group);
    const shards = this.#deps.checker().groups.filter(isLiveShard);
    await this.#awaitCatchUp('all replicas of each shard to apply its whole log', () =>
      // Check every shard, because the first check sets its target index.
      shards.map((shard) => this.#hasShardConverged(shard)).every(Boolean),
    );
    await this.#deps.repairer.finish(stepper);
    await stepper.runUntil('all transaction locks to be resolved', () =>
      this.#txnLocks.every((lock) => this.#isUnresolvable(lock)),
    );
    // A client keeps retrying a write with unknown outcome (ts/client/writes/pipeline.ts). If the write's shard is
    // lost, the retries wait for a leader forever. So if any key is unavailable, requests that wait for a leader are
    // ignored.
    const isIdle = keys.every(this.#isServed) ? hasNoPendingRequests : hasNoInflightRequests;
    await stepper.runUntil('all nodes to have no pending requests', () => this.#healthyMembers.every(isIdle));
    if (this.#deps.options.idleMs > 0) await stepper.runFor(this.#deps.options.idleMs);
    // The invariant checks that are too expensive to run after every event.
    this.#deps.checker().runDeepChecks(this.#healthyMembers);
    await stepper.runUntilSettled('the final reads', workloadRunner.readAll(this.#isServed));
    if (!this.#deps.options.checksReadiness) return;
    await this.#deps.readiness.run();
    if (this.#hasShards) await this.#checkReadinessDuringOutage();
  }

  /**
   * Stops a shard's leader and possibly other nodes for good, and checks that the rest serve every shard that still has
   * a quorum. The meta group may lose its quorum too.
   */
  async #checkReadinessDuringOutage(): Promise<void> {
    const { cluster, supervisor, stepper, prng, trace, readiness } = this.#deps;
    const shards = this.#deps.checker().groups.filter(({ group }) => group !== META_GROUP);
    const leaders = shards.flatMap(({ replicas }) => replicas.filter(({ raft }) => raft?.role === 'leader'));
    if (leaders.length === 0) return;
    const victims = [...new Set([prng.pick(leaders).node, ...prng.subset(cluster.nodes, 0.2)])];
    if (victims.length === cluster.nodes.length) return;
    trace.recordEvent(`nodes ${victims.map(({ id }) => id)} stop for good`);
    const survivors = cluster.nodes.filter((node) => !victims.includes(node));
    await readiness.whileWatching(survivors, async () => {
      supervisor.keptDown = victims;
      for (const node of victims) {
        if (prng.chance(0.7)) supervisor.shutDownAndRestart(node, RESTART_MS);
        else supervisor.killAndRestart(node, 'power', RESTART_MS);
      }
      await stepper.runUntil('the nodes to stop', () => victims.every(({ kvNode }) => kvNode === null));
    });
    await readiness.run();
    await readiness.awaitOutageInMetrics();
  }

  /** Returns whether the key's shard is not lost, and the key is not locked for a transaction of a lost shard. */
  readonly #isServed = (key: string): boolean =>
    !this.#isKeyLost(key) &&
    !this.#txnLocks.some(
      ({ coordinator, first, last }) =>
        this.#deps.faultBudget().isShardLost(coordinator) && toLatin1(first) <= key && key <= toLatin1(last),
    );

  #isKeyLost(key: string): boolean {
    return this.#deps.faultBudget().isShardLost(this.#deps.checker().groupOf(key));
  }

  /**
   * The open transaction locks of all groups that are not lost, according to their leaders. Each covers keys from
   * `first` to `last`, inclusive.
   */
  get #txnLocks(): readonly TransactionLockInfo[] {
    return this.#deps
      .checker()
      .groups.flatMap(({ group, replicas }) => (this.#deps.faultBudget().isShardLost(group) ? [] : replicas))
      .flatMap(({ raft, node, group }) =>
        raft?.role === 'leader' ? (node.storage?.stateMachine.transactionLocks(group) ?? []) : [],
      );
  }

  /**
   * Returns whether the lock can never be released, because its coordinator or a shard with one of its keys is lost.
   */
  #isUnresolvable({ coordinator, first, last }: TransactionLockInfo): boolean {
    const [from, to] = [toLatin1(first), toLatin1(last)];
    const keys = [from, to, ...this.#deps.keys.filter((key) => key > from && key < to)];
    return this.#deps.faultBudget().isShardLost(coordinator) || keys.some((key) => this.#isKeyLost(key));
  }

  /** The members of the leader's configuration. Empty while there is no leader. */
  get #members(): readonly SimulatedNode[] {
    const { cluster, faultBudget } = this.#deps;
    const leader = cluster.leader();
    const conf = leader === 0 ? null : cluster.node(leader).conf;
    return conf === null ? [] : faultBudget().membersOf(conf);
  }

  /**
   * Whether the run splits and moves shards. `placementEveryMs` is the mean time between such changes, or 0 for none.
   */
  get #hasShards(): boolean {
    return this.#deps.options.placementEveryMs > 0;
  }

  get #healthyMembers(): readonly SimulatedNode[] {
    const { faultBudget, supervisor } = this.#deps;
    return this.#members.filter((node) => !faultBudget().isLost(node) && !supervisor.keptDown.includes(node));
  }

  /**
   * Returns the end of the leader's log when the wait for this group began. The current end may never be applied
   * everywhere at once, because periodic consistency checks keep appending entries.
   */
  #targetIndex(group: number, lastIndex: number): number {
    const target = Math.min(lastIndex, this.#targetIndexes.get(group) ?? lastIndex);
    this.#targetIndexes.set(group, target);
    return target;
  }

  /** Returns whether the shard has a leader, and all members with intact disks have applied its whole log. */
  #hasShardConverged({ group, replicas }: GroupChecker): boolean {
    const leaders = replicas.flatMap(({ raft }) => (raft?.role === 'leader' ? raft : []));
    const [leader] = leaders.sort((a, b) => b.term - a.term);
    if (leader === undefined) return false;
    const { conf } = leader;
    const target = this.#targetIndex(group, leader.lastIndex);
    const lost = new Set(
      this.#deps.cluster.nodes.filter((node) => this.#deps.faultBudget().isLost(node)).map(({ id }) => id),
    );
    const isCaughtUp = (id: number): boolean =>
      // `id` is a replica id, which encodes the id of its node.
      lost.has(nodeOf(id)) ||
      replicas.some(
        (replica) => replica.id === id && (replica.runningReplica?.inspect().applier.applied ?? 0) >= target,
      );
    return !conf.isJoint && [...conf.allVoters, ...conf.learners].every(isCaughtUp);
  }

  /**
   * Like `runUntil`, but restarts the timeout while replicas approach their target indexes. With a tiny
   * `appendBytesMax`, a follower catches up by only one entry per round trip, so the time depends on the log's length.
   */
  async #awaitCatchUp(description: string, isDone: () => boolean): Promise<void> {
    if (this.#deps.options.appendBytesMax > TINY_APPEND_BYTES) await this.#deps.stepper.runUntil(description, isDone);
    else await this.#awaitProgress(description, isDone);
  }

  async #awaitProgress(description: string, isDone: () => boolean): Promise<void> {
    while (!isDone()) {
      // A target that is set later must not count as progress.
      const targets = new Map(this.#targetIndexes);
      const required = this.#appliedTowards(targets) + CATCH_UP_ENTRIES_MIN;
      await this.#deps.stepper.runUntil(description, () => isDone() || this.#appliedTowards(targets) >= required);
    }
  }

  /**
   * A leader reads one append per disk access. With tiny appends, that can be slower than the clients write, and a
   * learner can then catch up only after they have stopped. Nothing else may keep a change from finishing under load.
   */
  #awaitMembershipChangesUnderLoad(): Promise<void> {
    const { cluster, stepper, membershipChanger, options } = this.#deps;
    const end =
      options.appendBytesMax > TINY_APPEND_BYTES ? Number.POSITIVE_INFINITY : cluster.time.now() + TINY_APPEND_WAIT_MS;
    const hasSlowLearner = watchForSlowLearner(cluster);
    return stepper.runUntil(
      'all membership changes and joins to finish',
      () => membershipChanger.isIdle || (cluster.time.now() > end && hasSlowLearner()),
    );
  }

  /**
   * A new node can be a slow learner as above, and its replacement must then finish after the clients have stopped.
   * With a single shard, it may have to receive the whole log of the run, so small appends are enough for that.
   */
  #awaitReplacementsUnderLoad(): Promise<void> {
    const { cluster, stepper, nodeReplacer, options } = this.#deps;
    const mayBeSlow = options.appendBytesMax <= (this.#hasShards ? TINY_APPEND_BYTES : SMALL_APPEND_BYTES);
    const end = mayBeSlow ? cluster.time.now() + TINY_APPEND_WAIT_MS : Number.POSITIVE_INFINITY;
    const hasSlowLearner = watchForSlowLearner(cluster);
    return stepper.runUntil(
      'the replacement of all lost nodes',
      () => nodeReplacer.isDone || (cluster.time.now() > end && hasSlowLearner()),
    );
  }

  /** Entries beyond a group's target do not count, so that new writes cannot hide a stalled replica. */
  #appliedTowards(targets: ReadonlyMap<number, number>): number {
    let sum = 0;
    for (const { group, replicas } of this.#deps.checker().groups)
      for (const { runningReplica } of replicas)
        sum += Math.min(runningReplica?.inspect().applier.applied ?? 0, targets.get(group) ?? 0);
    return sum;
  }

  #hasMetaGroupConverged(): boolean {
    const { cluster } = this.#deps;
    const leader = cluster.leader();
    if (leader === 0) return false;
    const target = this.#targetIndex(META_GROUP, cluster.node(leader).raft?.lastIndex ?? 0);
    return this.#healthyMembers.every(
      ({ multiRaft }) => (multiRaft?.metaReplica.inspect().applier.applied ?? 0) >= target,
    );
  }
}

/**
 * Returns whether the node holds no requests. Ignores those that it forwarded to a leader, because the node does not
 * drop its record of each one as soon as it ends.
 */
function hasNoPendingRequests(node: SimulatedNode): boolean {
  return hasNoInflightRequests(node) && (node.kvNode?.service.gauges.framesWaitingForLeader ?? 0) === 0;
}

/** Like `hasNoPendingRequests`, but also ignores requests that wait for a leader. */
function hasNoInflightRequests({ kvNode }: SimulatedNode): boolean {
  if (kvNode === null) return true;
  const { proposalsInFlight, txnStepsInFlight, readsWaiting } = kvNode.service.gauges;
  return proposalsInFlight + txnStepsInFlight + readsWaiting === 0;
}

// Simulates an administrator who rebuilds the replicas that the background checks report, as in
// docs/how-to/operate/consistency-check.md. In a dispute, this administrator knows which data is right.
import {
  type ConsistencyRequest,
  decodeConsistencyReply,
  encodeConsistencyRequest,
  NO_VERDICT,
  type Verdict,
} from '../../../ts/proto/consistency.js';
import { FRAME, frameBody, META_GROUP } from '../../../ts/proto/frame.js';
import type { Prng } from '../../../ts/simulation/prng.js';
import type { SimulationContext } from '../faults/context.js';
import type { GroupChecker } from '../group-checker.js';
import type { InvariantChecker } from '../invariant-checker.js';
import { sendFrame, sendMembershipRequest } from '../members/admin-requests.js';
import type { PlacementChanger } from '../members/placement-changer.js';
import type { ActivePhase } from '../overlaps/phases.js';
import type { ShardCopies } from '../shard-copies.js';
import { RecoveryNotPromised, type TimeStepper } from '../time-stepper.js';
import type { TrackedReplica } from '../tracked-replica.js';

/** The mean time until the administrator notices a verdict, and the interval at which a rebuild is polled. */
const NOTICE_MS = 1_000;
const POLL_MS = 200;
/** How long a dispute may lack a quorum of intact stores before the simulator stops waiting for it. */
const BLOCKED_MS_MAX = 5_000;
const REPLICAS_FOR_REBUILD = 3;
const LEAD_ATTEMPTS_MAX = 5;

type RebuildRequest = Extract<ConsistencyRequest, { type: 'rebuild' }>;

interface RepairPlan {
  /** Undefined if no running replica is left to rebuild. */
  readonly target: TrackedReplica | undefined;
  readonly trusted: TrackedReplica;
  /** Whether no other replica can confirm the trusted one. */
  readonly mustNameSource: boolean;
}

export interface DivergenceRepairerDeps {
  readonly sim: SimulationContext;
  readonly prng: Prng;
  readonly checker: () => InvariantChecker;
  readonly copies: ShardCopies;
  readonly placementChanger: PlacementChanger;
  readonly trace: (text: string) => void;
}

const isMismatch = ({ diverged, isDisputed }: Verdict): boolean => diverged.length > 0 || isDisputed;
const alterationsOf = ({ alteredKeys }: TrackedReplica): string => [...alteredKeys].sort().join();

export class DivergenceRepairer {
  readonly #deps: DivergenceRepairerDeps;
  /** The replicas whose rebuild is in progress. */
  readonly #rebuilding = new Set<TrackedReplica>();
  /** The time since which each disputed group has lacked a quorum of intact stores, after the faults have ended. */
  readonly #blockedSince = new Map<GroupChecker, number>();
  /** How often each replica was asked to lead after the faults had ended. */
  readonly #leadAttempts = new Map<TrackedReplica, number>();
  #lastRequestId = 0;
  #isStopped = false;

  constructor(deps: DivergenceRepairerDeps) {
    this.#deps = deps;
  }

  start(): void {
    const { sim, prng, checker } = this.#deps;
    if (this.#isStopped || !sim.options.overlaps.includes('divergence')) return;
    for (const group of checker().groups) {
      this.#repair(group);
      this.#reportIfBlocked(group);
    }
    sim.schedule(prng.exponential(NOTICE_MS), () => this.start());
  }

  #verdictOf(group: GroupChecker): Verdict {
    return this.#deps.copies.confOf(group)?.verdict ?? NO_VERDICT;
  }

  /** Returns the group's members, without those whose disk is lost. */
  #membersOf(group: GroupChecker): TrackedReplica[] {
    const { sim, copies } = this.#deps;
    const nodes = copies.membersOf(group).filter((node) => !sim.faultBudget.isLost(node));
    return nodes.flatMap(({ tracker }) => tracker.find(group.group) ?? []);
  }

  /** Takes the next step towards the repair of a group. */
  #repair(group: GroupChecker): void {
    const plan = isMismatch(this.#verdictOf(group)) ? this.#plan(group) : undefined;
    if (plan === undefined) return;
    const { target, trusted, mustNameSource } = plan;
    if (this.#verdictOf(group).isDisputed) this.#moveOffNodesThatMissedSplit(group);
    if (target === undefined) return;
    const needsLeader = mustNameSource && group.leader !== trusted;
    const isStuck = this.#quorumNeeds(group, target) || (needsLeader && this.#hasFailedToLead(trusted));
    if (group.group !== META_GROUP && isStuck) this.#moveShard(group, trusted);
    else if (needsLeader) this.#makeLeader(trusted);
    else this.#startRebuild(group, target, mustNameSource ? trusted.node.id : undefined);
  }

  #plan(group: GroupChecker): RepairPlan | undefined {
    const { diverged, isDisputed } = this.#verdictOf(group);
    const members = this.#deps.prng.shuffled(this.#membersOf(group));
    const unmarked = members.filter(({ id, node }) => !diverged.includes(id) && node.storeCondition.phase === 'intact');
    const voters = unmarked.filter(({ id, raft }) => raft?.conf.voters.includes(id));
    const rank = (voter: TrackedReplica): number => 2 * voter.alteredKeys.size + Number(voter !== group.leader);
    const [trusted] = voters.sort((a, b) => rank(a) - rank(b));
    if (trusted === undefined) return undefined;
    // During a dispute, a damaged store is replaced only from a node that the administrator has named.
    const differs = (other: TrackedReplica): boolean =>
      alterationsOf(other) !== alterationsOf(trusted) || other.node.storeCondition.phase !== 'intact';
    const target = members
      .filter((each) => !this.#rebuilding.has(each))
      .find((each) => each.node.running && (diverged.includes(each.id) || (isDisputed && differs(each))));
    return { target, trusted, mustNameSource: isDisputed || unmarked.length === 1 };
  }

  /**
   * Moves a shard so that its quorum does not need the replica to rebuild. During the faults it gains replicas. Other
   * nodes may be unable to take one, so afterwards it keeps only the trusted replica.
   */
  #moveShard(group: GroupChecker, trusted: TrackedReplica): void {
    const { sim, prng, placementChanger } = this.#deps;
    const current = this.#membersOf(group).map(({ node }) => node.id);
    const others = prng.shuffled(sim.faultBudget.intactNodes).flatMap(({ id, running }) => (running ? id : []));
    const nodes = sim.isHealed
      ? [trusted.node.id]
      : [...new Set([...current, ...others])].slice(0, REPLICAS_FOR_REBUILD);
    placementChanger.request({ type: 'move', shard: group.group, nodes, force: true });
  }

  /** A damaged node that has missed the split cannot be rebuilt in this shard, and cannot end its dispute. */
  #moveOffNodesThatMissedSplit(group: GroupChecker): void {
    const { copies, placementChanger } = this.#deps;
    const nodes = this.#membersOf(group).map(({ node }) => node.id);
    if (
      copies.membersOf(group).some(({ id, storeCondition }) => storeCondition.isDamageKnown && !nodes.includes(id)) &&
      group.group !== META_GROUP
    )
      placementChanger.request({ type: 'move', shard: group.group, nodes, force: true });
  }

  /** Counts an attempt. A node whose disk has recently failed is given no leadership for longer than a run lasts. */
  #hasFailedToLead(trusted: TrackedReplica): boolean {
    if (!this.#deps.sim.isHealed) return false;
    const attempts = (this.#leadAttempts.get(trusted) ?? 0) + 1;
    this.#leadAttempts.set(trusted, attempts);
    return attempts > LEAD_ATTEMPTS_MAX;
  }

  #makeLeader({ group, node }: TrackedReplica): void {
    const { sim, placementChanger } = this.#deps;
    if (group === META_GROUP) sendMembershipRequest(sim, { type: 'lead', id: node.id }, () => undefined);
    else placementChanger.request({ type: 'lead', shard: group, node: node.id });
  }

  #startRebuild(group: GroupChecker, target: TrackedReplica, from: number | undefined): void {
    const request = { type: 'rebuild', id: ++this.#lastRequestId, node: target.node.id, from } as const;
    this.#rebuilding.add(target);
    this.#deps.trace(`request for group ${group.group}: ${JSON.stringify(request)}`);
    this.#poll(group, target, request);
  }

  #poll(group: GroupChecker, target: TrackedReplica, request: RebuildRequest): void {
    const { sim, trace } = this.#deps;
    if (this.#isStopped) return;
    const pollLater = (): void => sim.schedule(POLL_MS, () => this.#poll(group, target, request));
    const leader = group.leader?.node;
    if (leader === undefined) {
      pollLater();
      return;
    }
    sendFrame(sim, leader, encodeConsistencyRequest(request, group.group), (response) => {
      const outcome = response === null ? undefined : outcomeOf(response);
      if (outcome === undefined) return pollLater();
      this.#rebuilding.delete(target);
      trace(`the rebuild of group ${group.group} on node ${request.node} has ended: ${outcome}`);
      sim.report({ event: 'diverged-replica-rebuilt', outcome });
    });
  }

  /**
   * A dispute ends only after the group and the meta group have committed the administrator's choice. That is not
   * promised while their replicas that have not failed are no quorum (docs/explanation/consistency.md).
   */
  #reportIfBlocked(group: GroupChecker): void {
    const { sim, checker } = this.#deps;
    const since = this.#blockedSince.get(group) ?? sim.now();
    this.#blockedSince.delete(group);
    if (!sim.isHealed || !this.#verdictOf(group).isDisputed) return;
    const needed = checker().groups.filter((each) => each === group || each.group === META_GROUP);
    if (needed.every((each) => this.#deps.copies.hasIntactQuorum(each))) return;
    if (sim.now() - since < BLOCKED_MS_MAX) {
      this.#blockedSince.set(group, since);
      return;
    }
    this.#blockedSince.clear();
    sim.enqueueTask(() => Promise.reject(new RecoveryNotPromised(`group ${group.group} is disputed`)));
  }

  get phases(): ActivePhase[] {
    if (!this.#deps.sim.options.overlaps.includes('divergence')) return [];
    return this.#deps.checker().groups.flatMap((group) => this.#phaseOf(group) ?? []);
  }

  #phaseOf(checker: GroupChecker): ActivePhase | undefined {
    const members = this.#membersOf(checker);
    const verdict = this.#verdictOf(checker);
    const affected = members.filter(({ id, alteredKeys }) => alteredKeys.size > 0 || verdict.diverged.includes(id));
    const { group } = checker;
    const active = { subject: `group ${group}`, nodes: affected.map(({ node }) => node), group };
    if (!isMismatch(verdict))
      return new Set(members.map(alterationsOf)).size > 1 ? { ...active, phase: 'divergence/undetected' } : undefined;
    const isRebuilding = members.some((member) => this.#rebuilding.has(member));
    return { ...active, phase: isRebuilding ? 'divergence/rebuilding' : 'divergence/reported' };
  }

  /** Waits until each divergence has been found by a background check, and is repaired if that is possible. */
  async finish(stepper: TimeStepper): Promise<void> {
    const { sim, checker } = this.#deps;
    const isAffected = ({ group }: GroupChecker): boolean =>
      !sim.faultBudget.isShardLost(group) && sim.nodes.some(({ divergentGroups }) => divergentGroups.has(group));
    const settled = new Set<GroupChecker>();
    const remaining = (): number[] => {
      const groups = checker().groups.filter((group) => !settled.has(group) && isAffected(group));
      for (const group of groups) if (this.#isRepaired(group) || this.#isBeyondRepair(group)) settled.add(group);
      return groups.filter((group) => !settled.has(group)).map(({ group }) => group);
    };
    await stepper.runUntil(
      () => `the divergence of groups [${remaining()}] to be detected and repaired`,
      () => remaining().length === 0,
    );
    this.stop();
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Compares the stores themselves, and so relies neither on the verdict nor on `alteredKeys` alone. */
  #isRepaired(group: GroupChecker): boolean {
    if (isMismatch(this.#verdictOf(group))) return false;
    const members = this.#membersOf(group).filter(({ node }) => !node.hasDamagedStore);
    if (members.some(({ node, raft }) => !node.running || raft === null || raft.installing)) return false;
    return new Set(members.map(({ node }) => JSON.stringify(node.storage?.digest(group.group)))).size <= 1;
  }

  /** Unlike a shard, the meta group cannot leave a node that its quorum needs. The mismatch must then stay reported. */
  #isBeyondRepair(group: GroupChecker): boolean {
    const { diverged, isDisputed } = this.#verdictOf(group);
    const suspects = this.#membersOf(group).filter(({ id }) => isDisputed || diverged.includes(id));
    return (
      group.group === META_GROUP && suspects.length > 0 && suspects.every((each) => this.#quorumNeeds(group, each))
    );
  }

  /** A replica can be rebuilt only if the others are a quorum. */
  #quorumNeeds(group: GroupChecker, member: TrackedReplica): boolean {
    const others = this.#membersOf(group).flatMap((other) => (other === member ? [] : other.id));
    const conf = group.leader?.runningReplica?.latestConf;
    return conf !== undefined && conf.voteResult((id) => others.includes(id)) !== 'won';
  }
}

/** Returns undefined while the rebuild is in progress. */
function outcomeOf(response: Uint8Array): string | undefined {
  if (response[0] !== FRAME.consistencyReply) return 'failed';
  return decodeConsistencyReply(frameBody(response)).check?.outcome;
}

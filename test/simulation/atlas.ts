// Limits the destructive faults, so that the cluster can always recover. A failure to recover is therefore a bug.
//
// A node's disk is either intact or lost. A loss is permanent (the disk was wiped), or lasts until log repair completes
// (bit rot, or a rollback to an older copy). An acknowledged write is on a quorum of disks, so it survives as long as
// only a minority is lost. All other faults (crashes of all nodes, partitions, slow or failing disks) are transient:
// processes restart and find the data that their disks had reported durable.
//
// A shard has replicas on only some of the nodes. If a wiped disk destroys its quorum, the shard and its keys are lost
// permanently. This is the only accepted reason for a key to stay unavailable.
import { META_GROUP } from '../../ts/proto/frame.js';
import { nodeOf } from '../../ts/proto/replica-ids.js';
import type { Configuration } from '../../ts/raft/index.js';
import type { Cluster } from './cluster.js';
import type { Replica } from './replica.js';
import type { GroupWorld } from './world.js';

/** A shard that has permanently lost its quorum. */
interface Dead {
  /** The nodes that had its voters. */
  readonly nodes: readonly number[];
  /**
   * The groups that existed at the time of the loss. A child that appears later is on the same nodes, so it is lost
   * too.
   */
  readonly known: readonly number[];
}

export class Atlas {
  readonly #cluster: Cluster;
  readonly #isChanging: () => boolean;
  readonly #groups: () => readonly GroupWorld[];
  readonly #lost = new Set<Replica>();
  readonly #dead = new Map<number, Dead>();

  /**
   * @param isChanging - Returns whether a membership change may be in progress.
   * @param groups - Returns all groups of the cluster.
   */
  constructor(cluster: Cluster, isChanging: () => boolean, groups: () => readonly GroupWorld[]) {
    this.#cluster = cluster;
    this.#isChanging = isChanging;
    this.#groups = groups;
  }

  /** The meta group's configuration, or null if it may be changing or its members disagree about it. */
  get agreed(): Configuration | null {
    if (this.#isChanging()) return null;
    const known = this.#cluster.replicas.filter(({ conf }) => conf !== null);
    const leader = known.find(({ id }) => id === this.#cluster.leader());
    const conf = (leader ?? known[0])?.conf ?? null;
    if (conf === null || conf.isJoint) return null;
    return known.every((replica) => !conf.includes(replica.id) || isSame(replica.conf, conf)) ? conf : null;
  }

  /** Returns the nodes that are members of `conf`. */
  membersOf(conf: Configuration): Replica[] {
    return this.#cluster.replicas.filter(({ id }) => conf.includes(id));
  }

  /** Returns whether every group would survive the loss of this node's disk. */
  mayLose(replica: Replica): boolean {
    return this.#isSpare(replica) && this.#shards.every((shard) => this.#outlives(shard, replica.id) === true);
  }

  /** Returns whether this node's disk may be wiped if losing shards is acceptable. At least one shard must survive. */
  mayEmpty(replica: Replica): boolean {
    if (!this.#isSpare(replica)) return false;
    const outlive = this.#shards.map((shard) => this.#outlives(shard, replica.id));
    return !outlive.includes(null) && (outlive.length === 0 || outlive.includes(true));
  }

  #isSpare(replica: Replica): boolean {
    const conf = this.agreed;
    if (conf === null || !conf.includes(replica.id) || this.isLost(replica)) return false;
    const members = this.membersOf(conf);
    const sound = members.filter((member) => !this.isLost(member));
    const lost = conf.allVoters.length + conf.learners.length - sound.length;
    // Until all nodes are initialized, a node's identity check may depend on any one of its peers.
    return lost < lostMax(conf.allVoters.length) && members.every((member) => member.hasBeenMember);
  }

  /** The groups that store client keys and are not lost. */
  get #shards(): readonly GroupWorld[] {
    return this.#groups().filter(({ group }) => group !== META_GROUP && !this.isDead(group));
  }

  /** Returns whether the shard keeps a quorum without this node, or null if its configuration is not stable. */
  #outlives(shard: GroupWorld, node: number): boolean | null {
    const conf = this.#homeOf(shard);
    return conf && conf.voteResult((id) => nodeOf(id) !== node && !this.isGone(nodeOf(id))) === 'won';
  }

  /**
   * Returns the shard's configuration. Returns null if it is changing, if the replicas disagree about it, or if a voter
   * whose disk still exists is down or has applied nothing.
   */
  #homeOf({ group, holdings }: GroupWorld): Configuration | null {
    const running = holdings.filter(({ node: { host } }) => host?.groups.some(({ id }) => id === group));
    const rafts = running.flatMap(({ raft }) => raft ?? []);
    const conf = rafts.find(({ role }) => role === 'leader')?.conf;
    if (conf === undefined || conf.isJoint || conf.learners.length > 0) return null;
    const isThere = (id: number): boolean =>
      running.some((holding) => holding.id === id && (holding.core?.applier.applied ?? 0) > 0);
    const isWhole = conf.allVoters.every((id) => isThere(id) || this.isGone(nodeOf(id)));
    return isWhole && rafts.every((raft) => isSame(raft.conf, conf)) ? conf : null;
  }

  /** Records that the node's disk is about to be wiped. Returns the ids of the shards that are lost as a result. */
  empty(replica: Replica): readonly number[] {
    const dying = this.#shards.filter((shard) => this.#outlives(shard, replica.id) === false);
    const known = this.#groups().map(({ group }) => group);
    const homes = dying.map((shard) => this.#homeOf(shard)?.allVoters.map(nodeOf) ?? []);
    for (const [i, { group }] of dying.entries()) this.#dead.set(group, { nodes: homes[i] ?? [], known });
    this.lose(replica);
    return dying.map(({ group }) => group);
  }

  /** Returns whether the shard is permanently lost. */
  isDead(group: number): boolean {
    if (this.#dead.has(group)) return true;
    const parent = this.#groups().find((world) => world.group === group)?.origin?.parent ?? 0;
    return parent !== 0 && this.isDead(parent) && this.#dead.get(parent)?.known.includes(group) !== true;
  }

  /** Returns whether a lost shard has a voter on this node, which prevents the node's removal. */
  isKept(node: number): boolean {
    return [...this.#dead.values()].some(({ nodes }) => nodes.includes(node));
  }

  /** Returns whether a live shard has a replica on this node, or might have one because its leader is unknown. */
  isUsed(node: number): boolean {
    return this.#shards.some(({ holdings }) => {
      const leaders = holdings.flatMap(({ raft }) => (raft?.role === 'leader' ? raft : []));
      const [leader] = leaders.sort((a, b) => b.term - a.term);
      return (
        leader === undefined || [...leader.conf.allVoters, ...leader.conf.learners].some((id) => nodeOf(id) === node)
      );
    });
  }

  /** Returns whether the node's disk was wiped, or the node was decommissioned. */
  isGone(node: number): boolean {
    return !this.#cluster.replicas.some(({ id, emptied }) => id === node && !emptied);
  }

  lose(replica: Replica): void {
    this.#lost.add(replica);
  }

  /** Records that the node again has all entries that it had acknowledged. */
  regain(replica: Replica): void {
    this.#lost.delete(replica);
  }

  isLost(replica: Replica): boolean {
    return this.#lost.has(replica);
  }

  get sound(): Replica[] {
    return this.#cluster.replicas.filter((replica) => !this.isLost(replica));
  }
}

/**
 * Returns how many disks may be lost at once. They must be a minority, and within what the directory id check tolerates
 * (ts/host/members/membership.ts): two for an odd number of voters, otherwise one.
 */
function lostMax(voters: number): number {
  return Math.min(Math.ceil(voters / 2) - 1, voters % 2 === 1 ? 2 : 1);
}

function isSame(one: Configuration | null, other: Configuration): boolean {
  const told = (conf: Configuration | null): string => `${conf?.voters} ${conf?.outgoing} ${conf?.learners}`;
  return told(one) === told(other);
}

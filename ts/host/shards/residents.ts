import { toLatin1 } from '../../base/bytes.js';
import { FIRST_SHARD } from '../../cluster/atlas.js';
import { decodeGroupConf, encodeGroupConf, type GroupConf, isRemoved } from '../../proto/group-conf.js';
import type { GroupWord } from '../../proto/group-words.js';
import { countOf, nodeOf, replicaOn } from '../../proto/replica-ids.js';
import type { Message, ReplicaId } from '../../raft/messages.js';
import type { SplitChild, GroupRecovery } from '../../storage/index.js';
import { Hosted, type Shared } from '../hosted.js';
import { newGroup } from '../new-group.js';
import type { Words } from '../peers/words.js';
import { Beginnings } from './beginnings.js';
import { EarlyMessages } from './early-messages.js';
import { Lost } from './lost.js';
import { replicaAt, ShardMembers } from './shard-members.js';

export interface ResidentsOptions<W> extends Shared<W> {
  readonly words: Words;
  /** Returns whether this node may vote, acknowledge entries and lead. */
  readonly takesPart: () => boolean;
  readonly find: (group: number) => Hosted<W> | undefined;
  /** Returns whether the local replica of the meta group is under log repair. */
  readonly isRepairing: () => boolean;
  /** Returns the nodes that have a replica of the group, according to the shard map. */
  readonly holdersOf: (group: number) => readonly number[];
  readonly onCome: (hosted: Hosted<W>) => void;
  readonly onGone: (hosted: Hosted<W>) => void;
}

/** The local replica of a shard, with its bookkeeping. The meta group has none. */
interface Resident<W> {
  readonly hosted: Hosted<W>;
  readonly members: ShardMembers;
  /** The shard's start key if the replica was created on a peer's request. Empty otherwise. */
  readonly start: Uint8Array;
  /** When the peers were last asked whether this replica is still a member. */
  askedAt: number;
}

/** How often a replica without a leader asks whether it is still a member. */
const ASK_MS = 1_000;
const NO_KEY = new Uint8Array(0);

/**
 * Creates and destroys the shard replicas on this node.
 *
 * A replica is created by a local split, or on request of its group's leader. It is destroyed after a membership change
 * has removed it, and its id is never used again.
 *
 * SAFETY: a replica was removed, but some node does not know that yet.
 * Claim:   no replica ever votes or acknowledges under that id again.
 * Why:     a tombstone with the id is made durable before any data is deleted (`Storage.remove`), and no replica of
 *          that group with an id up to the tombstone's is created again. Members send removal notices only for ids that
 *          a committed configuration has dropped, and ids are not reused.
 * Assumes: the transport has authenticated the sender.
 * Tested:  test/kv/placement.test.ts
 */
export class Residents<W> {
  readonly #o: ResidentsOptions<W>;
  readonly #residents = new Map<number, Resident<W>>();
  readonly #removed: Map<number, ReplicaId>;
  readonly #leaving = new Set<number>();
  readonly #early: EarlyMessages;
  readonly #lost: Lost;
  readonly #beginnings: Beginnings<W>;
  /** Deletions that failed, and are retried on the next tick. */
  #again: (readonly [group: number, replica: ReplicaId])[] = [];

  constructor(options: ResidentsOptions<W>) {
    this.#o = options;
    this.#removed = new Map(options.storage.tombstones().map(({ group, replica }) => [group, replica]));
    this.#early = new EarlyMessages(options.clock);
    const holdersOf = (group: number): readonly number[] =>
      options.holdersOf(group).filter((node) => node !== options.id);
    this.#lost = new Lost({ ...options, holdersOf });
    this.#beginnings = new Beginnings(options);
  }

  /** Starts the shard replicas that are stored in the data directory. */
  open(): void {
    const { storage, id: node, group: first } = this.#o;
    // A parent has a lower id than its children, and must be started first.
    const recovered = [...storage.recoveredGroups()].sort((a, b) => a.group - b.group);
    const isDamaged = recovered.some(({ group, damaged }) => group === first && damaged !== undefined);
    for (const recovery of recovered) {
      const { group, conf: saved, confIndex, damaged } = recovery;
      if (group === first || saved === undefined) continue;
      const conf = decodeGroupConf(saved);
      const replica = replicaAt(conf, node);
      if (isDamaged || damaged !== undefined) this.#lost.put(group, replica || replicaOn(node, 0));
      else if (this.#beginnings.isFresh(recovery) && conf.parent !== 0 && !this.#beginnings.isOwn(conf.parent, replica))
        this.#forget(group, replica);
      else this.#begin(recovery, conf, confIndex);
    }
  }

  find(group: number): Hosted<W> | undefined {
    return this.#residents.get(group)?.hosted;
  }

  /** A warning about replicas that may have lost data, or an empty string if there are none. */
  get problem(): string {
    return this.#lost.problem;
  }

  /** Stops all shard replicas and marks them as lost. Called when this node suspects a data loss. */
  doubt(): void {
    for (const { hosted, members } of this.#residents.values()) {
      this.#leave(hosted);
      this.#lost.put(hosted.group.id, members.id);
    }
  }

  /**
   * Called before the meta group's log repair is marked complete. If this node may have lost a replica of the shard
   * that was split off the meta group, writes a tombstone for it. Returns true once the repair may complete.
   */
  bury(): boolean {
    const { forgotten } = this.#beginnings;
    const isKnown = this.#residents.has(FIRST_SHARD) || this.#lost.has(FIRST_SHARD) || this.#removed.has(FIRST_SHARD);
    if (forgotten === null || this.#leaving.has(FIRST_SHARD)) return false;
    if (forgotten === 0 || isKnown) return true;
    this.#forget(FIRST_SHARD, forgotten);
    return false;
  }

  /** Starts the replicas that local splits have created. */
  onBirths(births: readonly SplitChild[]): void {
    // A child may already have split again. Start it before its own children, which have higher ids.
    const inOrder = [...births].sort((a, b) => a.group - b.group);
    for (const { group, parent, index, term, time, revision, conf } of inOrder) {
      const members = decodeGroupConf(conf);
      const replica = replicaAt(members, this.#o.id);
      if (this.#residents.has(group) || this.#lost.has(group)) continue;
      if (replica !== 0 && !this.#beginnings.isOwn(parent, replica)) {
        this.#forget(group, replica);
        continue;
      }
      const at = {
        compactedIndex: index,
        compactedTerm: term,
        lastIndex: index,
        lastTime: time,
        nextRevision: revision + 1,
      };
      const applied = { appliedIndex: index, appliedTerm: term, appliedRevision: revision, commit: index, term };
      const hosted = this.#begin({ ...newGroup(group), ...at, ...applied }, members, index);
      if (hosted === null) continue;
      // The parent's leader campaigns at once, so that it keeps leading these keys.
      if (this.#o.find(parent)?.group.node.role === 'leader') hosted.group.node.campaign();
      for (const vote of this.#early.takeVotes(group)) hosted.group.node.step(vote);
      this.#o.touch(hosted);
    }
  }

  /**
   * Handles a Raft message for a replica that is not on this node.
   * @param from - The sender's node id.
   */
  onUnknown(from: number, group: number, message: Message): void {
    if (this.#leaving.has(group) || this.#lost.has(group)) return;
    if (message.to <= (this.#removed.get(group) ?? 0)) {
      this.#o.words.remind(from, { what: 'lost', group, replica: message.to });
      return;
    }
    if (message.type === 'vote' || message.type === 'preVote') this.#early.putVote(group, message);
    else if (message.type === 'append' || message.type === 'heartbeat') this.#early.missed(group, message);
    else return;
    this.#o.words.remind(from, { what: 'absent', group });
  }

  /**
   * Returns whether the group accepts messages from replica `from`. A removed replica is sent a removal notice instead,
   * unless it is still the leader and has yet to transfer leadership.
   */
  admits(hosted: Hosted<W>, { from }: Pick<Message, 'from'>): boolean {
    const { id: group, conf, node } = hosted.group;
    if (group === this.#o.group || node.leader === from || !isRemoved(conf, from)) return true;
    this.#o.words.remind(nodeOf(from), { what: 'gone', group, replica: from });
    return false;
  }

  onWord(from: number, word: GroupWord): void {
    const resident = this.#residents.get(word.group);
    if (word.what === 'absent' && resident !== undefined) this.#summon(from, resident);
    else if (word.what === 'here' && resident !== undefined) this.#begins(from, resident);
    else if ((word.what === 'whether' || word.what === 'lost') && resident !== undefined)
      this.admits(resident.hosted, { from: word.replica });
    else if (word.what === 'summons') this.#onSummons(from, word, resident);
    else if (word.what === 'gone') this.#onGone(word.group, word.replica, resident);
  }

  #onGone(group: number, replica: ReplicaId, resident: Resident<W> | undefined): void {
    if (resident !== undefined && resident.members.id <= replica) this.#remove(resident);
    const lost = this.#lost.take(group, replica);
    if (lost !== 0) this.#forget(group, lost);
  }

  /**
   * Destroys the replicas that were removed from their groups. Quiescent replicas are skipped, because they have a
   * leader that counts them as members.
   */
  sweep(awake: Iterable<Hosted<W>>): void {
    this.#lost.look();
    for (const [group, replica] of this.#again.splice(0)) this.#forget(group, replica);
    for (const { group } of awake) {
      const resident = this.#residents.get(group.id);
      if (resident === undefined) continue;
      const { role, successor } = group.node;
      if (resident.members.isLeft && role !== 'leader' && successor === 0) this.#remove(resident);
      else this.#ask(resident);
    }
  }

  /**
   * Asks the peers whether a leaderless replica is still a member. A removed replica does not receive the entry that
   * removes it. The members that it knows may be gone too, so the nodes in the shard map are asked as well.
   */
  #ask(resident: Resident<W>): void {
    const { hosted, members } = resident;
    const { node, id: group } = hosted.group;
    const now = this.#o.clock.now();
    if (node.leader !== 0 || now - resident.askedAt < ASK_MS) return;
    resident.askedAt = now;
    const others = new Set([...hosted.group.circle.members.map(nodeOf), ...this.#o.holdersOf(group)]);
    others.delete(this.#o.id);
    for (const other of others) this.#o.words.tell(other, { what: 'whether', group, replica: members.id });
  }

  /**
   * Asks `node` to create its missing replica. The leader does this, as does any replica of a split child that has no
   * leader yet.
   */
  #summon(node: number, { hosted, members }: Resident<W>): void {
    const { conf, index } = members;
    const { node: raft, id: group } = hosted.group;
    const replica = replicaAt(conf, node);
    const place = this.#o.storage.stateMachine.keyRange(group);
    const isNewborn = conf.parent !== 0 && raft.leader === 0;
    if ((raft.role !== 'leader' && !isNewborn) || replica === 0 || place === null) return;
    const votes = raft.conf.decides(replica);
    if (!votes) hosted.onForgot(node);
    const bytes = Buffer.from(encodeGroupConf(conf)).toString('base64');
    const start = toLatin1(place.start);
    this.#o.words.remind(node, { what: 'summons', group, replica, votes, index, conf: bytes, start });
  }

  /**
   * Resends to a newly created replica at once, because earlier messages to it were dropped. Its log may contain
   * another split, whose child should not have to wait for a heartbeat.
   */
  #begins(node: number, { hosted }: Resident<W>): void {
    if (hosted.group.node.role !== 'leader') return;
    hosted.onForgot(node);
    this.#o.touch(hosted);
  }

  #onSummons(from: number, word: GroupWord & { what: 'summons' }, before: Resident<W> | undefined): void {
    const { group, replica, votes, index, conf, start } = word;
    if (nodeOf(replica) !== this.#o.id || group === this.#o.group || this.#leaving.has(group)) return;
    if (before !== undefined || this.#lost.has(group)) {
      this.#onGone(group, replica - 1, before);
      return;
    }
    const { stateMachine, log } = this.#o.storage;
    const first = Buffer.from(start, 'latin1');
    if (this.#beginnings.isToCome(group, first, this.#starts())) return;
    // Check this after the key ranges: the apply thread may split one of them concurrently, and this group may descend
    // from that child.
    if (this.#o.storage.hasUnreportedSplitChild()) return;
    // A split has just created the group, and the next turn starts its replica.
    if (stateMachine.keyRange(group) !== null) return;
    const members = decodeGroupConf(Buffer.from(conf, 'base64'));
    const isBuried = replica <= (this.#removed.get(group) ?? 0);
    if (isBuried || (votes && !this.#beginnings.isOwn(members.parent, replica))) {
      this.#o.words.remind(from, { what: 'lost', group, replica });
      return;
    }
    log.saveConf(group, index, encodeGroupConf(members));
    this.#begin(newGroup(group), members, index, first);
  }

  /**
   * Includes groups that are being deleted, because a split that they executed may still be on its way into the store.
   */
  *#starts(): Iterable<readonly [group: number, start: Uint8Array]> {
    yield [this.#o.group, NO_KEY];
    for (const [group, { start }] of this.#residents) yield [group, start];
    for (const group of this.#leaving) yield [group, NO_KEY];
  }

  #begin(recovery: GroupRecovery, conf: GroupConf, index: number, start: Uint8Array = NO_KEY): Hosted<W> | null {
    const { id: node, build, storage, logger } = this.#o;
    const { group } = recovery;
    const replica = replicaAt(conf, node);
    if (replica === 0) {
      // This node joined the parent after the split, or has left this group. The local data belongs to no current
      // member.
      this.#forget(group, replicaOn(node, Math.max(0, countOf(conf.nextId) - 1)));
      return null;
    }
    const members = new ShardMembers(replica, build, conf, index);
    const hosted = new Hosted<W>(this.#o, {
      id: group,
      recovery,
      membership: members,
      onConf: () => storage.log.saveConf(group, members.index, encodeGroupConf(members.conf)),
      noting: (saved) => saved,
      onNoted: (at, saved) => members.note(saved, at),
    });
    hosted.group.node.mayCampaign(this.#o.takesPart());
    this.#residents.set(group, { hosted, members, start, askedAt: this.#o.clock.now() });
    logger.info('added a shard replica', { event: 'replica-added', replica: node, group });
    this.#o.onCome(hosted);
    const leader = this.#early.takeLeader(group);
    if (leader !== 0) this.#o.words.tell(leader, { what: 'here', group });
    return hosted;
  }

  #remove({ hosted, members }: Resident<W>): void {
    const { id: group } = hosted.group;
    this.#o.logger.info('removing a shard replica', { replica: this.#o.id, group });
    this.#leave(hosted);
    this.#forget(group, members.id);
  }

  #leave(hosted: Hosted<W>): void {
    this.#residents.delete(hosted.group.id);
    hosted.stop();
    this.#o.onGone(hosted);
  }

  #forget(group: number, replica: ReplicaId): void {
    const { storage, tags } = this.#o;
    this.#leaving.add(group);
    const tag = tags.take((status) => {
      // Deletion fails while a snapshot of the group is being installed, or if the disk is full.
      if (status !== 0) {
        this.#again.push([group, replica]);
        return;
      }
      this.#leaving.delete(group);
      this.#removed.set(group, Math.max(replica, this.#removed.get(group) ?? 0));
    });
    storage.removeReplica(group, replica, tag);
  }
}

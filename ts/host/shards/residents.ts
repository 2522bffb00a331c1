import { toLatin1 } from '../../base/bytes.js';
import { FIRST_SHARD } from '../../cluster/atlas.js';
import { decodeGroupConf, encodeGroupConf, type GroupConf, isRemoved } from '../../proto/group-conf.js';
import type { GroupWord } from '../../proto/group-words.js';
import { countOf, nodeOf, replicaOn } from '../../proto/replica-ids.js';
import type { Message, ReplicaId } from '../../raft/messages.js';
import type { GroupBirth, GroupRecovery } from '../../storage/index.js';
import { Hosted, type Shared } from '../hosted.js';
import { newGroup } from '../new-group.js';
import type { Words } from '../peers/words.js';
import { Beginnings } from './beginnings.js';
import { EarlyMessages } from './early-messages.js';
import { Lost } from './lost.js';
import { replicaAt, ShardMembers } from './shard-members.js';

export interface ResidentsOptions<W> extends Shared<W> {
  readonly words: Words;
  /** Does this node take part in anything? */
  readonly takesPart: () => boolean;
  readonly find: (group: number) => Hosted<W> | undefined;
  /** May the first group's replica here have forgotten something? */
  readonly isRepairing: () => boolean;
  /** Nodes that have a replica of the group, as far as is known. */
  readonly holdersOf: (group: number) => readonly number[];
  /** A group is here from now on, or is not any more. */
  readonly onCome: (hosted: Hosted<W>) => void;
  readonly onGone: (hosted: Hosted<W>) => void;
}

/** A replica of a group that is not the first one. */
interface Resident<W> {
  readonly hosted: Hosted<W>;
  readonly members: ShardMembers;
  /** Its first key, as whoever has called for it says; empty: it was not called. */
  readonly start: Uint8Array;
  /** When others were last asked whether it is still a member. */
  askedAt: number;
}

/** Whoever has no leader and no vote asks so often. */
const ASK_MS = 1_000;
const NO_KEY = new Uint8Array(0);

/**
 * The groups that have a replica on this node: how they come, and how they go.
 *
 * They come by a split of a group that is here, or as the leader of a group says that this node is to have a replica. They go when
 * their members have changed so, and never come back under the same id.
 *
 * SAFETY: a replica that was removed, and of which somebody has not heard so.
 * Claim:   it never votes or acknowledges again, nor does anything in its place under its id.
 * Why:     its id is kept with its group, on the disk and before anything of it is deleted (`Storage.remove`), and nothing up to it is
 *          made again. A member says *gone* only of ids that a committed configuration has left behind, and ids are not used again.
 * Rests:   the network has proven who speaks.
 * Checked: test/kv/placement.test.ts
 */
export class Residents<W> {
  readonly #o: ResidentsOptions<W>;
  readonly #residents = new Map<number, Resident<W>>();
  readonly #removed: Map<number, ReplicaId>;
  readonly #leaving = new Set<number>();
  readonly #early: EarlyMessages;
  readonly #lost: Lost;
  readonly #beginnings: Beginnings<W>;
  /** What could not be removed yet. */
  #again: (readonly [group: number, replica: ReplicaId])[] = [];

  constructor(options: ResidentsOptions<W>) {
    this.#o = options;
    this.#removed = new Map(options.storage.removed().map(({ group, replica }) => [group, replica]));
    this.#early = new EarlyMessages(options.clock);
    const holdersOf = (group: number): readonly number[] =>
      options.holdersOf(group).filter((node) => node !== options.id);
    this.#lost = new Lost({ ...options, holdersOf });
    this.#beginnings = new Beginnings(options);
  }

  /** Those that the data folder holds. */
  open(): void {
    const { storage, id: node, group: first } = this.#o;
    const recovered = [...storage.groups()].sort((a, b) => a.group - b.group); // as in onBirths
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

  /** Replicas that may have forgotten something; '': there are none. */
  get problem(): string {
    return this.#lost.problem;
  }

  /** This node may have forgotten anything. */
  doubt(): void {
    for (const { hosted, members } of this.#residents.values()) {
      this.#leave(hosted);
      this.#lost.put(hosted.group.id, members.id);
    }
  }

  /**
   * The first group has everything again, but for writing down so. Returns whether it may: what was split off it, and is forgotten here, has to
   * be buried first.
   */
  bury(): boolean {
    const { forgotten } = this.#beginnings;
    const isKnown = this.#residents.has(FIRST_SHARD) || this.#lost.has(FIRST_SHARD) || this.#removed.has(FIRST_SHARD);
    if (forgotten === null || this.#leaving.has(FIRST_SHARD)) return false;
    if (forgotten === 0 || isKnown) return true;
    this.#forget(FIRST_SHARD, forgotten);
    return false;
  }

  /** Splits have made these groups. */
  onBirths(births: readonly GroupBirth[]): void {
    // A group may have been split itself meanwhile: it comes before its parts, which have higher numbers.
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
      // Whoever led these keys leads them on, if it can.
      if (this.#o.find(parent)?.group.node.role === 'leader') hosted.group.node.campaign();
      for (const vote of this.#early.takeVotes(group)) hosted.group.node.step(vote);
      this.#o.touch(hosted);
    }
  }

  /** A message for a replica that is not here. @param from - its node */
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

  /** May this one speak as a replica of the group? Who was removed is told so, but whoever still leads: it has somebody else lead first. */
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

  /** At each tick: those go whose group goes on without them. One that rests has a leader, who knows it as a member. */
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

  /** Who goes is not sent the record that says so, and those whom it knew may have gone, too. So it asks when it hears of no leader. */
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

  /** Whoever leads a group calls for its replicas; so do those whom a split has made, until one of them leads. */
  #summon(node: number, { hosted, members }: Resident<W>): void {
    const { conf, index } = members;
    const { node: raft, id: group } = hosted.group;
    const replica = replicaAt(conf, node);
    const place = this.#o.storage.machine.place(group);
    const isNewborn = conf.parent !== 0 && raft.leader === 0;
    if ((raft.role !== 'leader' && !isNewborn) || replica === 0 || place === null) return;
    const votes = raft.conf.decides(replica);
    if (!votes) hosted.onForgot(node);
    const bytes = Buffer.from(encodeGroupConf(conf)).toString('base64');
    const start = toLatin1(place.start);
    this.#o.words.remind(node, { what: 'summons', group, replica, votes, index, conf: bytes, start });
  }

  /** What its replica was sent before is lost. It may have to apply the next split, which brings others: they are not to wait for a heartbeat. */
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
    const { machine, log } = this.#o.storage;
    const first = Buffer.from(start, 'latin1');
    if (this.#beginnings.isToCome(group, first, this.#starts())) return;
    // Asked after the ranges, as another thread may split one of them meanwhile: this group may come from the new part.
    if (this.#o.storage.isBirthDue()) return;
    if (machine.place(group) !== null) return; // a split has just made it, and the next turn tells of its birth
    const members = decodeGroupConf(Buffer.from(conf, 'base64'));
    const isBuried = replica <= (this.#removed.get(group) ?? 0);
    if (isBuried || (votes && !this.#beginnings.isOwn(members.parent, replica))) {
      this.#o.words.remind(from, { what: 'lost', group, replica });
      return;
    }
    log.saveConf(group, index, encodeGroupConf(members));
    this.#begin(newGroup(group), members, index, first);
  }

  /** One that leaves counts until it is gone: a split that it has applied may still be on its way into the store. */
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
      // It came to the old group after the split, or has left this one: what is here of it is nobody's, whichever replica it was.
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
    logger.info('a replica of another group is here', { event: 'replica-added', replica: node, group });
    this.#o.onCome(hosted);
    const leader = this.#early.takeLeader(group);
    if (leader !== 0) this.#o.words.tell(leader, { what: 'here', group });
    return hosted;
  }

  #remove({ hosted, members }: Resident<W>): void {
    const { id: group } = hosted.group;
    this.#o.logger.info('the replica of a group goes', { replica: this.#o.id, group });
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
      // A snapshot of it may still be on its way into the store, or the disk may be full.
      if (status !== 0) {
        this.#again.push([group, replica]);
        return;
      }
      this.#leaving.delete(group);
      this.#removed.set(group, Math.max(replica, this.#removed.get(group) ?? 0));
    });
    storage.remove(group, replica, tag);
  }
}

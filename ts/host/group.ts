import { type FeatureLevel, infoOf } from '../base/feature-level.js';
import { confStateOf, type GroupConf } from '../proto/group-conf.js';
import type { IncomingMessage } from '../proto/peer-frames.js';
import { nodeOf } from '../proto/replica-ids.js';
import type { ShardOrigin } from '../proto/splitting.js';
import { malformed } from '../proto/table.js';
import type { Append, Message, ReplicaId } from '../raft/messages.js';
import type { RaftNode } from '../raft/raft-node.js';
import type { Ready } from '../raft/ready.js';
import { type GroupRecovery, RECORD_HEADER_BYTES, RECORD_KINDS } from '../storage/index.js';
import type { GroupListener } from './group-listener.js';
import type { GroupOptions } from './group-options.js';
import { Applier } from './log/applier.js';
import { Inbound } from './log/inbound.js';
import { OwnRecords } from './log/own-records.js';
import { Proposals } from './log/proposals.js';
import { Records } from './log/records.js';
import { recordBytes } from './log/stage.js';
import { Unconfirmed } from './log/unconfirmed.js';
import { LogWriter } from './log/writer.js';
import type { Changes } from './members/changes.js';
import { ConfRecords } from './members/conf-records.js';
import type { Circle } from './members/witnesses.js';
import { CommitNews } from './peers/commit-news.js';
import type { AppendSource } from './peers/outbox.js';
import { recoveredNode } from './recovered-node.js';
import { Splits } from './shards/splits.js';
import type { SnapshotInfo } from './snapshots/files.js';

/** Commands of so many bytes make a record that is worth its write, whatever the disk does. */
const GATHER_BYTES_MAX = 64 * 1024;

/** One Raft group on this replica: turns what the core asks for into writes, messages and applied entries. */
export class Group<W> implements AppendSource {
  readonly id: number;
  readonly node: RaftNode;
  readonly applier: Applier;
  readonly proposals: Proposals<W>;
  readonly unconfirmed = new Unconfirmed();
  readonly #options: GroupOptions;
  readonly #records: Records;
  readonly #own: OwnRecords;
  readonly splits = new Splits();
  readonly #inbound: Inbound;
  readonly #writer: LogWriter;
  readonly #confs: ConfRecords;
  /** Needs each entry as soon as it is committed, as do its likes on the other replicas. Told in each turn what is applied. */
  reader: ((applied: number) => void) | null = null;
  readonly #commitNews: CommitNews;
  #listener: GroupListener<W> | null = null;
  #isStopped = false;
  #holders = 0;
  #blocked: Ready | null = null; // its write found the queue of the storage full

  constructor(options: GroupOptions, recovery: GroupRecovery) {
    const { limits, membership } = options;
    this.#confs = new ConfRecords(options, recovery, (id) => this.node.keepsUp(id));
    this.id = options.id;
    this.#options = options;
    this.proposals = new Proposals(options.buffers);
    this.#commitNews = new CommitNews(options.newsTide, options.tickMs, options.visit);
    const isThrifty = (): boolean => limits.spareMs > 0 && this.reader === null;
    this.node = recoveredNode(options, recovery, this.#confs.initial(recovery.lastIndex), isThrifty);
    const { machine, clock, wake, writeTide } = options;
    this.applier = new Applier(machine, this.id, recovery.appliedIndex, limits, wake, writeTide);
    const { log, buffers } = options;
    this.#records = new Records(log, clock, recovery, this.node.termAt(recovery.lastIndex));
    this.#own = new OwnRecords(this, this.#records, this.#confs, membership);
    this.#writer = new LogWriter(this.id, log, this.#records, this.#confs, this.splits);
    this.#inbound = new Inbound(log, this.#records.stage, infoOf(membership.build), buffers);
  }

  get epoch(): number {
    return this.node.epoch;
  }

  /** Of the last command in the log, committed or not. */
  get lastRevision(): number {
    return this.#records.end.nextRevision - 1;
  }

  /** See `Records.raise`. */
  raiseRevision(revision: number): void {
    this.#records.raise(revision);
  }

  get logTime(): Records['time'] {
    return this.#records.time;
  }

  /** A write waits for room in the storage; until then nothing goes on. */
  get isBlocked(): boolean {
    return this.#blocked !== null;
  }

  /** As the log says. */
  get circle(): Circle {
    return this.#confs.circle;
  }

  get level(): FeatureLevel {
    return this.#confs.level;
  }

  /** Does this replica lead, and know all that was committed before? */
  get isCurrent(): boolean {
    const { role, term } = this.node;
    return role === 'leader' && this.#own.blank.term === term && this.applier.applied >= this.#own.blank.index;
  }

  /** What is wanted of its members. */
  get changes(): Changes {
    return this.#options.changes;
  }

  /** Of the record that names its members, as committed here. */
  get confIndex(): number {
    return this.#options.membership.index;
  }

  /** Who belongs to it, as committed here. */
  get conf(): GroupConf {
    return this.#options.membership.conf;
  }

  listen(listener: GroupListener<W>): void {
    this.#listener = listener;
  }

  /** Asks for a turn. */
  wake(): void {
    this.#options.wake();
  }

  /** Commands were added to `proposals`: asks for a turn, unless they wait for one that comes by itself. */
  onCommands(): void {
    if (this.gathers) this.#options.join();
    else this.#options.wake();
  }

  /** False: that replica cannot take over now. */
  handOverTo(id: ReplicaId): boolean {
    if (this.node.mayHandOverTo(id)) this.#listener?.beforeHandOver();
    return this.node.handOverTo(id);
  }

  get isOnHold(): boolean {
    return this.#holders > 0;
  }

  /** Commands gather until what this returns is called, once; or until somebody else is to lead. */
  hold(): () => void {
    this.#holders++;
    return () => {
      this.#holders--;
      if (!this.#isStopped) this.wake();
    };
  }

  /** Has what is evaluated written, in the turn that is under way: somebody waits for it. */
  demandApply(): void {
    this.applier.demand();
    this.#options.join();
  }

  /** Is all that the core has decided on this disk? */
  get isSettled(): boolean {
    return this.unconfirmed.isWritten && !this.node.hasReady();
  }

  /** Is the storage at work for it? */
  get awaitsStorage(): boolean {
    return !this.unconfirmed.isEmpty || this.applier.isAwaited;
  }

  // ---- in

  /**
   * A message of a peer, ready to be stepped; null: it cannot be taken now, and Raft will send it again.
   *
   * @throws EraftError ERAFT_BAD_REQUEST when its records are not what it says, or no honest replica can say it
   */
  receive(incoming: IncomingMessage, tail: Uint8Array): Message | null {
    if (this.#blocked !== null && incoming.end > incoming.start) return null;
    const holds = incoming.message.type === 'append' && this.#holds(incoming.message);
    const message = this.#inbound.take(incoming, tail, this.#records.end, holds);
    const objection = this.node.objection(message);
    if (objection !== '') throw malformed(`${message.type} of replica ${nodeOf(message.from)}: ${objection}`);
    return message;
  }

  #holds({ index, logTerm }: Append): boolean {
    return index <= this.node.commit || this.node.termAt(index) === logTerm;
  }

  /** Everything up to `ticket` is on disk. */
  durable(ticket: number): void {
    this.unconfirmed.confirm(ticket, ({ persist, messages }) => {
      if (persist !== null) this.node.onDurable(persist);
      this.#options.outbox.add(this, messages);
    });
  }

  /** Proposes what was gathered in this turn. */
  propose(): void {
    if (this.#blocked !== null) return;
    if (this.node.role === 'leader' && this.#own.blank.term !== this.node.term) this.work(); // the blank entry comes first
    if (this.gathers) return;
    if (!this.proposals.isEmpty) this.#options.convoy.join(this);
    for (const record of this.proposals.drain()) {
      const bytes = recordBytes(record.end - record.start - RECORD_HEADER_BYTES);
      const proposed = this.node.propose(bytes);
      if ('refused' in proposed) {
        this.#listener?.onNotProposed(record, proposed.refused);
        continue;
      }
      const entry = { index: proposed.index, term: this.node.term, bytes };
      this.#records.seal(entry, RECORD_KINDS.commands, record);
      this.#listener?.onProposed(entry.index, entry.term, record);
    }
    this.#own.proposeConf();
  }

  // SAFETY: commands wait for those that come while our disk writes the records before them (`Convoy`). Another record would
  // only stand in the queue of each disk; all of them together cost one record, one message and one write.
  // Claim:   they wait no longer than that record needs to our disk or to a majority's, whichever is first; and for records of
  //          other groups no longer than a tick.
  // Why:     each of the two asks for a turn when it happens (onProgress, a frame), and each turn looks anew: so whoever
  //          adds commands meanwhile need not ask for one. If neither happens, nothing could commit; and who no longer
  //          leads refuses them, as what no log has.
  // Rests:   a lone caller's record is committed before it has the answer, so its next command finds nothing to wait for.
  // Checked: test/host/order.test.ts
  get gathers(): boolean {
    const { role, successor } = this.node;
    if (role !== 'leader' || successor !== 0) return false; // who takes over is called when it has them all
    if (this.#holders > 0) return true;
    if (this.applier.isBehind) return true; // until it is not: then a turn comes, too
    return (this.#options.convoy.isUnderWay || this.isUnderWay) && this.proposals.bytes < GATHER_BYTES_MAX;
  }

  /** Its last record is neither on this disk nor with a majority, while it leads. */
  get isUnderWay(): boolean {
    const { role, lastIndex, commit, durableIndex } = this.node;
    return role === 'leader' && lastIndex > commit && lastIndex > durableIndex;
  }

  // ---- out

  /** Does all that the core asks for, until it asks for nothing more. */
  work(): void {
    this.#options.outbox.add(this, this.#commitNews.takeDue());
    if (this.#blocked !== null && !this.#write(this.#blocked)) return;
    while (this.node.hasReady()) {
      const ready = this.node.ready();
      if (ready.blank !== null) this.#own.begin(ready.blank);
      if (!this.#write(ready)) return;
    }
    if (this.node.withholds) this.#options.spareTide.join(this.#release, this.#options.limits.spareMs);
  }

  readonly #release = (): void => {
    if (this.#isStopped || !this.node.withholds) return;
    this.node.release();
    this.wake();
  };

  /** State machine and log are those of a snapshot now. */
  installed({ index, term, time, nextRevision }: SnapshotInfo): void {
    this.#records.restart({ index, term, time, nextRevision });
    this.splits.endsAt(index);
    this.#confs.clear();
    this.applier.restart(index);
    this.node.onInstalled(index, confStateOf(this.#options.membership.conf));
  }

  /** It has gone from this node, or the node has stopped. */
  get isStopped(): boolean {
    return this.#isStopped;
  }

  stop(): void {
    this.#isStopped = true;
    this.applier.stop();
    this.#commitNews.stop();
  }

  /** The bytes of this turn are with the storage: room for the next. */
  endTurn(): void {
    if (this.#blocked !== null) return;
    this.#records.stage.clear();
    this.#inbound.clear();
    this.proposals.clear();
  }

  mayStillSend(append: Append, epoch: number): boolean {
    const { node } = this;
    if (this.#isStopped) return false;
    return (
      node.role === 'leader' && node.term === append.term && node.epoch === epoch && append.index + 1 >= node.firstIndex
    );
  }

  isHeld({ to, last }: Append): boolean {
    return this.node.isHeldBy(to, last);
  }

  onLost(to: ReplicaId): void {
    this.node.onUnreachable(to);
  }

  /** Writes what a Ready asks for, then sends. False: the storage takes no more for now, and the Ready waits. */
  #write(ready: Ready): boolean {
    if (!this.#writer.submit(ready)) {
      this.#blocked = ready;
      return false;
    }
    this.#blocked = null;
    const { outbox, clock } = this.#options;
    outbox.add(this, this.#commitNews.pass(ready.sendNow));
    const messages = ready.sendWhenDurable;
    const { persist } = ready;
    if (persist === null && this.unconfirmed.isEmpty) outbox.add(this, messages);
    else this.unconfirmed.add({ ticket: this.#writer.ticket, persist, messages, since: clock.now() });
    let bytes = 0;
    for (const entry of ready.append) bytes += entry.bytes;
    this.applier.allow(ready.applyUpTo, bytes);
    // So that the new group has a majority when its first leader stands for election; and so that a leader can do all that it may soon.
    const { applied } = this.applier;
    const isNewLeader =
      this.node.role === 'leader' && applied < this.#own.blank.index && this.#own.blank.index <= ready.applyUpTo;
    const isRead = this.reader !== null && applied < ready.applyUpTo;
    if (isRead || isNewLeader || this.splits.isAwaited(applied, ready.applyUpTo)) {
      this.applier.demand();
      this.#commitNews.hurry();
    }
    this.#confs.adoptUpTo(ready.applyUpTo);
    for (const read of ready.reads) this.#listener?.onRead(read.context, read.index);
    for (const context of ready.readsLost) this.#listener?.onReadLost(context);
    if (ready.needSnapshot.length > 0) this.#options.onNeedSnapshot(ready.needSnapshot);
    if (ready.install !== null) this.#options.onInstall(ready.install);
    return true;
  }

  /** Has the keys from `key` on live in a group of their own, of that number. @returns why that has to wait; '': it is in the log */
  split(key: Uint8Array, id: number, origin: ShardOrigin = { from: this.id, by: 'hand', limit: 0 }): string {
    const objection = this.#own.objectionToSplit();
    if (objection !== '' || this.#blocked !== null) return objection || 'the disk is slow';
    this.work(); // the blank entry comes first
    const refusal = this.#own.split(key, id, origin);
    if (refusal === '') this.wake();
    return refusal;
  }
}

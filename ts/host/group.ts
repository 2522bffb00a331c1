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

/** Once this many bytes of commands have accumulated, they are proposed without waiting for the WAL write in flight. */
const GATHER_BYTES_MAX = 64 * 1024;

/** Drives the Raft core of one replica: turns each `Ready` into WAL writes, outgoing messages and applied entries. */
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
  /**
   * Called in each turn with the applied index. Setting it makes the replica apply entries as soon as they commit. It
   * also turns off thrifty replication, because the observers on the other replicas need the entries equally early.
   */
  reader: ((applied: number) => void) | null = null;
  readonly #commitNews: CommitNews;
  #listener: GroupListener<W> | null = null;
  #isStopped = false;
  #holders = 0;
  #blocked: Ready | null = null; // A `Ready` that waits for space in the WAL's submission queue.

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

  /** The revision of the last command in the log, committed or not. */
  get lastRevision(): number {
    return this.#records.end.nextRevision - 1;
  }

  /** See `LogTail.raiseRevision`. */
  raiseRevision(revision: number): void {
    this.#records.raise(revision);
  }

  get logTime(): Records['time'] {
    return this.#records.time;
  }

  /** True while the WAL's submission queue is full. The replica makes no progress until its write is accepted. */
  get isBlocked(): boolean {
    return this.#blocked !== null;
  }

  /** The members named in the log, including uncommitted configurations. */
  get circle(): Circle {
    return this.#confs.circle;
  }

  get level(): FeatureLevel {
    return this.#confs.level;
  }

  /**
   * True if this replica is the leader and has applied its no-op entry, and thus everything committed in earlier terms.
   */
  get isCurrent(): boolean {
    const { role, term } = this.node;
    return role === 'leader' && this.#own.blank.term === term && this.applier.applied >= this.#own.blank.index;
  }

  /** The queue of requested membership changes. */
  get changes(): Changes {
    return this.#options.changes;
  }

  /** The log index of the latest committed configuration. */
  get confIndex(): number {
    return this.#options.membership.index;
  }

  /** The latest committed configuration. */
  get conf(): GroupConf {
    return this.#options.membership.conf;
  }

  listen(listener: GroupListener<W>): void {
    this.#listener = listener;
  }

  /** Requests a turn for this replica. */
  wake(): void {
    this.#options.wake();
  }

  /**
   * Called after commands were added to `proposals`. Requests a turn, unless the commands are being delayed: the event
   * that ends the delay causes a turn anyway.
   */
  onCommands(): void {
    if (this.gathers) this.#options.join();
    else this.#options.wake();
  }

  /** Starts a leadership transfer. Returns false if replica `id` cannot take over now. */
  handOverTo(id: ReplicaId): boolean {
    if (this.node.mayHandOverTo(id)) this.#listener?.beforeHandOver();
    return this.node.handOverTo(id);
  }

  get isOnHold(): boolean {
    return this.#holders > 0;
  }

  /**
   * Lets commands accumulate instead of proposing them. The pause ends when the returned function is called (exactly
   * once), or when this replica loses or transfers leadership.
   */
  hold(): () => void {
    this.#holders++;
    return () => {
      this.#holders--;
      if (!this.#isStopped) this.wake();
    };
  }

  /**
   * Applies the committed entries in the current turn instead of deferring the write, because a request waits for it.
   */
  demandApply(): void {
    this.applier.demand();
    this.#options.join();
  }

  /** True if the Raft core has no pending `Ready` and all of its writes are durable. */
  get isSettled(): boolean {
    return this.unconfirmed.isWritten && !this.node.hasReady();
  }

  /** True while the storage engine has a WAL write or an apply in progress for this replica. */
  get awaitsStorage(): boolean {
    return !this.unconfirmed.isEmpty || this.applier.isAwaited;
  }

  // ---- Input

  /**
   * Validates a peer's message and stages its records.
   * @returns The message to pass to the Raft core, or null if it has to be dropped for now. Raft sends it again.
   * @throws EraftError `ERAFT_BAD_REQUEST` if the records do not match the message, or no correct replica could have
   *   sent it.
   */
  receive(incoming: IncomingMessage, tail: Uint8Array): Message | null {
    if (this.#blocked !== null && incoming.end > incoming.start) return null;
    const holds = incoming.message.type === 'append' && this.#holds(incoming.message);
    const message = this.#inbound.take(incoming, tail, this.#records.end, holds);
    const objection = this.node.objection(message);
    if (objection !== '') throw malformed(`invalid ${message.type} message from node ${nodeOf(message.from)}: ${objection}`);
    return message;
  }

  #holds({ index, logTerm }: Append): boolean {
    return index <= this.node.commit || this.node.termAt(index) === logTerm;
  }

  /** Reports that all WAL writes up to `walSeq` are durable, and sends the messages that waited for them. */
  durable(ticket: number): void {
    this.unconfirmed.confirm(ticket, ({ persist, messages }) => {
      if (persist !== null) this.node.onDurable(persist);
      this.#options.outbox.add(this, messages);
    });
  }

  /** Proposes the accumulated commands, and then the next configuration change, if any. */
  propose(): void {
    if (this.#blocked !== null) return;
    // the no-op entry must come first
    if (this.node.role === 'leader' && this.#own.blank.term !== this.node.term) this.work();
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

  // SAFETY: commands are delayed while earlier entries are being written (see `GroupCommit`). An entry proposed at once
  // would only queue at each disk, whereas the accumulated commands share one entry, one message and one write.
  // Claim:   commands wait only until the earlier entry is durable here or on a quorum, whichever is first. They wait
  //          at most one tick for entries of other groups.
  // Why:     both events request a turn (storage progress, or a peer's frame), and each turn checks this condition
  //          again, so adding commands need not request one. If neither event occurs, nothing could commit anyway. A
  //          replica that has lost leadership rejects the commands as not proposed.
  // Assumes: a single sequential client gets its response only after its entry commits, so its next command is not
  //          delayed.
  // Tested:  test/host/order.test.ts
  get gathers(): boolean {
    const { role, successor } = this.node;
    // A leadership transfer completes only when the transferee has every entry, so do not delay them.
    if (role !== 'leader' || successor !== 0) return false;
    if (this.#holders > 0) return true;
    if (this.applier.isBehind) return true; // a turn is requested when the applier catches up
    return (this.#options.convoy.isUnderWay || this.isUnderWay) && this.proposals.bytes < GATHER_BYTES_MAX;
  }

  /** True if this replica leads and its last entry is neither durable locally nor committed. */
  get isUnderWay(): boolean {
    const { role, lastIndex, commit, durableIndex } = this.node;
    return role === 'leader' && lastIndex > commit && lastIndex > durableIndex;
  }

  // ---- Output

  /** Handles each `Ready` of the Raft core, until there is none left or the WAL's queue is full. */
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

  /** Resets the replica after a snapshot has replaced its state machine and log. */
  installed({ index, term, time, nextRevision }: SnapshotInfo): void {
    this.#records.restart({ index, term, time, nextRevision });
    this.splits.endsAt(index);
    this.#confs.clear();
    this.applier.restart(index);
    this.node.onInstalled(index, confStateOf(this.#options.membership.conf));
  }

  /** True if the replica was removed from this node, or the node has stopped. */
  get isStopped(): boolean {
    return this.#isStopped;
  }

  stop(): void {
    this.#isStopped = true;
    this.applier.stop();
    this.#commitNews.stop();
  }

  /** Releases this turn's buffers, unless a blocked `Ready` still needs them. */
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

  /**
   * Submits the writes of a `Ready`, then handles its messages, committed entries, reads and snapshots. Returns false
   * if the WAL's queue is full, in which case the `Ready` is kept for a later turn.
   */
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
    // Apply at once, and send the commit index at once, in three cases: an observer waits for entries; a new leader
    // needs its no-op entry applied to be fully functional; or a split has committed, and the child needs a quorum of
    // replicas for its first election.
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

  /**
   * Proposes a split that moves the keys from `key` onward to the new group `id`.
   * @returns An empty string if the split was appended to the log, or otherwise the reason why it has to wait.
   */
  split(key: Uint8Array, id: number, origin: ShardOrigin = { from: this.id, by: 'hand', limit: 0 }): string {
    const objection = this.#own.objectionToSplit();
    if (objection !== '' || this.#blocked !== null) return objection || 'the WAL write queue is full';
    this.work(); // the no-op entry must come first
    const refusal = this.#own.split(key, id, origin);
    if (refusal === '') this.wake();
    return refusal;
  }
}

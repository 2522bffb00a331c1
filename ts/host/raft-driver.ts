import { type FeatureLevel, toBuildInfo } from '../base/feature-level.js';
import { confStateOf, type GroupConf } from '../proto/group-conf.js';
import type { IncomingMessage } from '../proto/peer-frames.js';
import { nodeOf } from '../proto/replica-ids.js';
import type { ShardOrigin } from '../proto/splitting.js';
import { malformed } from '../proto/table-reader.js';
import type { Append, Message, ReplicaId } from '../raft/messages.js';
import type { RaftNode } from '../raft/raft-node.js';
import type { Ready } from '../raft/ready.js';
import { type GroupRecovery, RECORD_HEADER_BYTES, RECORD_KINDS } from '../storage/index.js';
import type { ReplicaListener } from './replica-listener.js';
import type { RaftDriverOptions } from './raft-driver-options.js';
import { Applier } from './log/applier.js';
import { InboundAppends } from './log/inbound.js';
import { LeaderEntries } from './log/leader-entries.js';
import { Proposals } from './log/proposals.js';
import { LogTail } from './log/log-tail.js';
import { recordBytes } from './log/staging.js';
import { PendingWrites } from './log/pending-writes.js';
import { LogWriter } from './log/writer.js';
import type { MembershipChanges } from './members/changes.js';
import { ConfEntries } from './members/conf-entries.js';
import type { KnownMembers } from './members/recovery-quorum.js';
import { CommitPiggyback } from './peers/commit-piggyback.js';
import type { AppendSource } from './peers/outbox.js';
import { restoreRaftNode } from './raft-recovery.js';
import { SplitTracker } from './shards/splits.js';
import type { SnapshotInfo } from './snapshots/files.js';

/** Once this many bytes of commands have accumulated, they are proposed without waiting for the WAL write in flight. */
const GROUP_COMMIT_BYTES_MAX = 64 * 1024;

/** Drives the Raft core of one replica: turns each `Ready` into WAL writes, outgoing messages and applied entries. */
export class RaftDriver<Waiter> implements AppendSource {
  readonly id: number;
  readonly raft: RaftNode;
  readonly applier: Applier;
  readonly proposals: Proposals<Waiter>;
  readonly pendingWrites = new PendingWrites();
  readonly #options: RaftDriverOptions;
  readonly #logTail: LogTail;
  readonly #leaderEntries: LeaderEntries;
  readonly splits = new SplitTracker();
  readonly #inbound: InboundAppends;
  readonly #writer: LogWriter;
  readonly #confEntries: ConfEntries;
  /**
   * Called in each turn with the applied index. Setting it makes the replica apply entries as soon as they commit. It
   * also turns off thrifty replication, because the observers on the other replicas need the entries equally early.
   */
  appliedObserver: ((applied: number) => void) | null = null;
  readonly #commitPiggyback: CommitPiggyback;
  #listener: ReplicaListener<Waiter> | null = null;
  #isStopped = false;
  #pauseCount = 0;
  #blockedReady: Ready | null = null; // A `Ready` that waits for space in the WAL's submission queue.

  constructor(options: RaftDriverOptions, recovery: GroupRecovery) {
    const { limits, membership } = options;
    this.#confEntries = new ConfEntries(options, recovery, (id) => this.raft.isCaughtUp(id));
    this.id = options.id;
    this.#options = options;
    this.proposals = new Proposals(options.bufferPool);
    this.#commitPiggyback = new CommitPiggyback(options.commitNoticeTimer, options.tickMs, options.scheduleQuietly);
    const isThrifty = (): boolean => limits.followerDelayMs > 0 && this.appliedObserver === null;
    this.raft = restoreRaftNode(options, recovery, this.#confEntries.initialConfs(recovery.lastIndex), isThrifty);
    const { stateMachine, clock, schedule, applyTimer } = options;
    this.applier = new Applier(stateMachine, this.id, recovery.appliedIndex, limits, schedule, applyTimer);
    const { log, bufferPool } = options;
    this.#logTail = new LogTail(log, clock, recovery, this.raft.termAt(recovery.lastIndex));
    this.#leaderEntries = new LeaderEntries(this, this.#logTail, this.#confEntries, membership);
    this.#writer = new LogWriter(this.id, log, this.#logTail, this.#confEntries, this.splits);
    this.#inbound = new InboundAppends(log, this.#logTail.stage, toBuildInfo(membership.build), bufferPool);
  }

  get epoch(): number {
    return this.raft.epoch;
  }

  /** The revision of the last command in the log, committed or not. */
  get lastRevision(): number {
    return this.#logTail.end.nextRevision - 1;
  }

  /** See `LogTail.raiseRevision`. */
  raiseRevision(revision: number): void {
    this.#logTail.raiseRevision(revision);
  }

  get logTime(): LogTail['time'] {
    return this.#logTail.time;
  }

  /** True while the WAL's submission queue is full. The replica makes no progress until its write is accepted. */
  get isBlocked(): boolean {
    return this.#blockedReady !== null;
  }

  /** The members named in the log, including uncommitted configurations. */
  get knownMembers(): KnownMembers {
    return this.#confEntries.knownMembers;
  }

  get level(): FeatureLevel {
    return this.#confEntries.level;
  }

  /**
   * True if this replica is the leader and has applied its no-op entry, and thus everything committed in earlier terms.
   */
  get isEstablishedLeader(): boolean {
    const { role, term } = this.raft;
    return role === 'leader' && this.#leaderEntries.noopEntry.term === term && this.applier.applied >= this.#leaderEntries.noopEntry.index;
  }

  /** The queue of requested membership changes. */
  get changes(): MembershipChanges {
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

  setListener(listener: ReplicaListener<Waiter>): void {
    this.#listener = listener;
  }

  /** Requests a turn for this replica. */
  schedule(): void {
    this.#options.schedule();
  }

  /**
   * Called after commands were added to `proposals`. Requests a turn, unless the commands are being delayed: the event
   * that ends the delay causes a turn anyway.
   */
  onCommandsAdded(): void {
    if (this.shouldDelayProposals) this.#options.enqueue();
    else this.#options.schedule();
  }

  /** Starts a leadership transfer. Returns false if replica `id` cannot take over now. */
  transferLeadership(id: ReplicaId): boolean {
    if (this.raft.canTransferLeadershipTo(id)) this.#listener?.beforeLeadershipTransfer();
    return this.raft.transferLeadershipTo(id);
  }

  get isProposingPaused(): boolean {
    return this.#pauseCount > 0;
  }

  /**
   * Lets commands accumulate instead of proposing them. The pause ends when the returned function is called (exactly
   * once), or when this replica loses or transfers leadership.
   */
  pauseProposing(): () => void {
    this.#pauseCount++;
    return () => {
      this.#pauseCount--;
      if (!this.#isStopped) this.schedule();
    };
  }

  /**
   * Applies the committed entries in the current turn instead of deferring the write, because a request waits for it.
   */
  applyNow(): void {
    this.applier.requestApply();
    this.#options.enqueue();
  }

  /** True if the Raft core has no pending `Ready` and all of its writes are durable. */
  get isPersisted(): boolean {
    return this.pendingWrites.allDurable && !this.raft.hasReady();
  }

  /** True while the storage engine has a WAL write or an apply in progress for this replica. */
  get awaitsStorage(): boolean {
    return !this.pendingWrites.isEmpty || this.applier.awaitsStorage;
  }

  // ---- Input

  /**
   * Validates a peer's message and stages its records.
   * @returns The message to pass to the Raft core, or null if it has to be dropped for now. Raft sends it again.
   * @throws EraftError `ERAFT_BAD_REQUEST` if the records do not match the message, or no correct replica could have
   *   sent it.
   */
  receive(incoming: IncomingMessage, tail: Uint8Array): Message | null {
    if (this.#blockedReady !== null && incoming.end > incoming.start) return null;
    const hasPrevEntry = incoming.message.type === 'append' && this.#hasPrevEntry(incoming.message);
    const message = this.#inbound.accept(incoming, tail, this.#logTail.end, hasPrevEntry);
    const problem = this.raft.validateMessage(message);
    if (problem !== '') throw malformed(`invalid ${message.type} message from node ${nodeOf(message.from)}: ${problem}`);
    return message;
  }

  #hasPrevEntry({ index, logTerm }: Append): boolean {
    return index <= this.raft.commit || this.raft.termAt(index) === logTerm;
  }

  /** Reports that all WAL writes up to `walSeq` are durable, and sends the messages that waited for them. */
  onDurable(walSeq: number): void {
    this.pendingWrites.confirm(walSeq, ({ persist, messages }) => {
      if (persist !== null) this.raft.onDurable(persist);
      this.#options.outbox.add(this, messages);
    });
  }

  /** Proposes the accumulated commands, and then the next configuration change, if any. */
  propose(): void {
    if (this.#blockedReady !== null) return;
    // the no-op entry must come first
    if (this.raft.role === 'leader' && this.#leaderEntries.noopEntry.term !== this.raft.term) this.processReady();
    if (this.shouldDelayProposals) return;
    if (!this.proposals.isEmpty) this.#options.groupCommit.add(this);
    for (const record of this.proposals.drain()) {
      const bytes = recordBytes(record.end - record.start - RECORD_HEADER_BYTES);
      const proposed = this.raft.propose(bytes);
      if ('rejected' in proposed) {
        this.#listener?.onNotProposed(record, proposed.rejected);
        continue;
      }
      const entry = { index: proposed.index, term: this.raft.term, bytes };
      this.#logTail.seal(entry, RECORD_KINDS.commands, record);
      this.#listener?.onProposed(entry.index, entry.term, record);
    }
    this.#leaderEntries.proposeConf();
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
  // Tested:  test/host/group-commit.test.ts
  get shouldDelayProposals(): boolean {
    const { role, transferee } = this.raft;
    // A leadership transfer completes only when the transferee has every entry, so do not delay them.
    if (role !== 'leader' || transferee !== 0) return false;
    if (this.#pauseCount > 0) return true;
    if (this.applier.isBehind) return true; // a turn is requested when the applier catches up
    return (this.#options.groupCommit.isInFlight || this.hasEntryInFlight) && this.proposals.bytes < GROUP_COMMIT_BYTES_MAX;
  }

  /** True if this replica leads and its last entry is neither durable locally nor committed. */
  get hasEntryInFlight(): boolean {
    const { role, lastIndex, commit, durableIndex } = this.raft;
    return role === 'leader' && lastIndex > commit && lastIndex > durableIndex;
  }

  // ---- Output

  /** Handles each `Ready` of the Raft core, until there is none left or the WAL's queue is full. */
  processReady(): void {
    this.#options.outbox.add(this, this.#commitPiggyback.takeDue());
    if (this.#blockedReady !== null && !this.#handleReady(this.#blockedReady)) return;
    while (this.raft.hasReady()) {
      const ready = this.raft.ready();
      if (ready.noopEntry !== null) this.#leaderEntries.onBecomeLeader(ready.noopEntry);
      if (!this.#handleReady(ready)) return;
    }
    if (this.raft.hasDeferred) this.#options.deferredFollowerTimer.schedule(this.#sendToDeferredFollowers, this.#options.limits.followerDelayMs);
  }

  readonly #sendToDeferredFollowers = (): void => {
    if (this.#isStopped || !this.raft.hasDeferred) return;
    this.raft.flushDeferred();
    this.schedule();
  };

  /** Resets the replica after a snapshot has replaced its state machine and log. */
  onSnapshotInstalled({ index, term, time, nextRevision }: SnapshotInfo): void {
    this.#logTail.resetTo({ index, term, time, nextRevision });
    this.splits.onLogTruncated(index);
    this.#confEntries.clear();
    this.applier.resetTo(index);
    this.raft.onInstalled(index, confStateOf(this.#options.membership.conf));
  }

  /** True if the replica was removed from this node, or the node has stopped. */
  get isStopped(): boolean {
    return this.#isStopped;
  }

  stop(): void {
    this.#isStopped = true;
    this.applier.stop();
    this.#commitPiggyback.stop();
  }

  /** Releases this turn's buffers, unless a blocked `Ready` still needs them. */
  endTurn(): void {
    if (this.#blockedReady !== null) return;
    this.#logTail.stage.clear();
    this.#inbound.clear();
    this.proposals.clear();
  }

  mayStillSend(append: Append, epoch: number): boolean {
    const { raft } = this;
    if (this.#isStopped) return false;
    return (
      raft.role === 'leader' && raft.term === append.term && raft.epoch === epoch && append.index + 1 >= raft.firstIndex
    );
  }

  isAcknowledged({ to, last }: Append): boolean {
    return this.raft.hasAcknowledged(to, last);
  }

  onSendFailed(to: ReplicaId): void {
    this.raft.onUnreachable(to);
  }

  /**
   * Submits the writes of a `Ready`, then handles its messages, committed entries, reads and snapshots. Returns false
   * if the WAL's queue is full, in which case the `Ready` is kept for a later turn.
   */
  #handleReady(ready: Ready): boolean {
    if (!this.#writer.submit(ready)) {
      this.#blockedReady = ready;
      return false;
    }
    this.#blockedReady = null;
    const { outbox, clock } = this.#options;
    outbox.add(this, this.#commitPiggyback.filterOutgoing(ready.sendNow));
    const messages = ready.sendWhenDurable;
    const { persist } = ready;
    if (persist === null && this.pendingWrites.isEmpty) outbox.add(this, messages);
    else this.pendingWrites.add({ walSeq: this.#writer.lastWalSeq, persist, messages, submittedAt: clock.now() });
    let bytes = 0;
    for (const entry of ready.append) bytes += entry.bytes;
    this.applier.allowUpTo(ready.applyUpTo, bytes);
    // Apply at once, and send the commit index at once, in three cases: an observer waits for entries; a new leader
    // needs its no-op entry applied to be fully functional; or a split has committed, and the child needs a quorum of
    // replicas for its first election.
    const { applied } = this.applier;
    const isNewLeader =
      this.raft.role === 'leader' && applied < this.#leaderEntries.noopEntry.index && this.#leaderEntries.noopEntry.index <= ready.applyUpTo;
    const isObserved = this.appliedObserver !== null && applied < ready.applyUpTo;
    if (isObserved || isNewLeader || this.splits.hasSplitToApply(applied, ready.applyUpTo)) {
      this.applier.requestApply();
      this.#commitPiggyback.flushSoon();
    }
    this.#confEntries.adoptUpTo(ready.applyUpTo);
    for (const read of ready.reads) this.#listener?.onReadIndex(read.context, read.index);
    for (const context of ready.readsLost) this.#listener?.onReadAborted(context);
    if (ready.needSnapshot.length > 0) this.#options.onNeedSnapshot(ready.needSnapshot);
    if (ready.install !== null) this.#options.onInstall(ready.install);
    return true;
  }

  /**
   * Proposes a split that moves the keys from `key` onward to the new group `id`.
   * @returns An empty string if the split was appended to the log, or otherwise the reason why it has to wait.
   */
  split(key: Uint8Array, id: number, origin: ShardOrigin = { from: this.id, by: 'hand', limit: 0 }): string {
    const problem = this.#leaderEntries.splitBlocker();
    if (problem !== '' || this.#blockedReady !== null) return problem || 'the WAL write queue is full';
    this.processReady(); // the no-op entry must come first
    const refusal = this.#leaderEntries.proposeSplit(key, id, origin);
    if (refusal === '') this.schedule();
    return refusal;
  }
}

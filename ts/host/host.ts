// The multi-Raft layer runs all replicas of a node. It connects their Raft cores to the WAL, the state machine, the
// network and timers. It does not interpret commands or know about clients and sessions (ts/kv), and it leaves all
// protocol decisions to the Raft core (ts/raft).
//
// Input: frames from peers, storage progress, and proposals and reads from the service above (`MultiRaftService`).
// Output: records to the WAL, frames to peers, committed entries to the state machine, and callbacks to the service.
// May import: ts/cluster, ts/raft, ts/base, ts/proto, ts/storage, ts/transport.
//
// - ts/host/host.ts: the node's event loop, with turns, ticks and failure handling
// - ts/host/groups.ts: all replicas of the node, and which of them run in a turn
// - ts/host/hosted.ts and ts/host/group.ts: one replica, and the handling of its `Ready`
// - ts/host/log: building, writing, applying and compacting log entries
// - ts/host/peers: incoming and outgoing messages, and the state of peers
// - ts/host/members: node admission, membership changes and log repair
// - ts/host/snapshots: creating, sending, receiving and installing snapshots
// - ts/host/shards: replica lifecycle, splits, quiescence and shard descriptors
//
// Start reading at `MultiRaft.#turn`, which shows the order of all steps.
import { EraftError } from '../base/errors.js';
import type { Labels } from '../base/labels.js';
import type { Atlas } from '../cluster/atlas.js';
import type { GroupWord } from '../proto/group-words.js';
import type { ReplicaId } from '../raft/messages.js';
import type { StorageProgress } from '../storage/index.js';
import { Answers } from './answers.js';
import { commonsOf } from './commons.js';
import type { Group } from './group.js';
import { Groups } from './groups.js';
import { Hosted, type RecordCounts, type Shared } from './hosted.js';
import { Buffers } from './log/stage.js';
import { Admission } from './members/admission.js';
import type { Changes } from './members/changes.js';
import type { Membership, Standing } from './members/membership.js';
import { newGroup } from './new-group.js';
import { TICKS_PER_HEARTBEAT } from './options.js';
import type { PeerBook, PeerFacts } from './peers/book.js';
import { PeerEvents } from './peers/events.js';
import { Outbox } from './peers/outbox.js';
import { Pulse } from './pulse.js';
import type { Snapshots } from './snapshots/snapshots.js';
import type { HostOptions, HostService } from './surroundings.js';
import { Tags } from './tags.js';

export type { PeerFacts } from './peers/book.js';
export type { HostOptions, HostService } from './surroundings.js';

export class Host<W> {
  readonly tags = new Tags();
  readonly answers: Answers;
  readonly buffers = new Buffers();
  failure: EraftError | null = null;
  readonly #options: HostOptions;
  readonly #admission: Admission;
  readonly #outbox: Outbox;
  readonly #pulse: Pulse;
  readonly #shared: Shared<W>;
  /** This node's replica of the meta group, of which every node is a member. */
  readonly #first: Hosted<W>;
  readonly #groups: Groups<W>;
  #service: HostService<W> | null = null;
  #progress: StorageProgress;
  #turnAsked = false;
  #sent = false;
  #stopped = false;

  constructor(options: HostOptions) {
    const { storage, times, id, group, clock } = options;
    this.#options = options;
    const tickMs = times.heartbeatIntervalMs / TICKS_PER_HEARTBEAT;
    this.#pulse = new Pulse(clock, tickMs, 2 * times.heartbeatIntervalMs, (now, afterPause) => {
      if (afterPause) options.logger.warn('this process was paused: a tick came late by more than two heartbeat intervals', { replica: id });
      this.#tick(now, afterPause);
    });
    this.#outbox = new Outbox(options.network, storage.log, this.tags);
    this.#progress = storage.poll();
    this.answers = new Answers(storage, this.tags);
    const recovery = storage.recoveredGroups().find((g) => g.group === group) ?? newGroup(group);
    this.#admission = new Admission(
      {
        ...options,
        onStanding: () => this.#onStanding(),
        onDoubt: () => this.#groups.residents.doubt(),
        term: () => this.group.node.term,
        // Only a leader sends its log to peers, so only a leader enforces a level that is not committed yet.
        level: () => (this.group.node.role === 'leader' ? this.group.level : this.membership.conf.level),
        circle: () => this.group.circle,
        leads: () => this.group.node.role === 'leader',
      },
      recovery,
    );
    this.#shared = {
      ...options,
      ...commonsOf(options),
      tags: this.tags,
      outbox: this.#outbox,
      buffers: this.buffers,
      levelMaxOf: (node) => (options.network.connected(node) ? this.#admission.book.factsOf(node).levelMax : 0),
      touch: (hosted) => this.#groups.touch(hosted),
      join: (hosted) => this.#groups.join(hosted),
      visit: (hosted) => this.#groups.visit(hosted),
      sent: () => this.sent(),
      fail: (error) => this.fail(error),
    };
    this.#first = new Hosted(this.#shared, {
      id: group,
      recovery,
      membership: this.membership,
      onConf: (corrected) => this.#admission.onConf(corrected),
      noting: (conf) => this.#admission.noting(conf),
      onNoted: (index, conf) => this.#admission.onNoted(index, conf),
    });
    this.#groups = new Groups({
      ...this.#shared,
      first: this.#first,
      nodes: () => this.membership.ids,
      takesPart: () => this.#admission.takesPart,
      wake: () => this.wake(),
      isRepairing: () => this.#admission.repair.phase !== 'whole',
    });
    this.group.node.mayCampaign(this.#admission.mayCampaign);
    this.#groups.open();
  }

  /**
   * Connects to the peers and starts ticking.
   * @throws EraftError if the network cannot be started.
   */
  async start(service: HostService<W>): Promise<void> {
    this.#service = service;
    this.#groups.listen(service);
    this.#admission.begin();
    const { network } = this.#options;
    const [first, groups, admission] = [this.#first, this.#groups, this.#admission];
    await network.start(new PeerEvents(this, { ...this.#shared, first, groups, admission, service }));
    this.#pulse.start();
    groups.touch(first);
    if (this.membership.ids.length > 1) return;
    for (const hosted of groups.all) {
      hosted.group.node.campaign(); // a single node need not wait for an election timeout
      groups.touch(hosted);
    }
  }

  /** The local replica of the meta group. That group's members are the nodes of the cluster. */
  get group(): Group<W> {
    return this.#first.group;
  }

  /** Returns the local replica of `group`, or undefined if this node has none. */
  find(group: number): Group<W> | undefined {
    return this.#groups.find(group)?.group;
  }

  /** Returns the snapshot manager of the local replica of `group`, or undefined if this node has none. */
  snapshotsOf(group: number): Snapshots | undefined {
    return this.#groups.find(group)?.snapshots;
  }

  /** All replicas on this node. */
  get groups(): readonly Group<W>[] {
    return [...this.#groups.all].map(({ group }) => group);
  }

  get atlas(): Atlas {
    return this.#groups.atlas;
  }

  /** The number of quiescent replicas. */
  get resting(): number {
    return this.#groups.rest.count;
  }

  hasBrokenLink(node: number): boolean {
    return this.#groups.reach.hasBrokenLink(node);
  }

  get records(): RecordCounts {
    return this.#groups.records;
  }

  /**
   * A note for the node's status: the `problem` if there is one, or else the progress of an incoming shard snapshot.
   */
  get remark(): string {
    return this.problem || ([...this.#groups.rest.awake].find(({ remark }) => remark !== '')?.remark ?? '');
  }

  get changes(): Changes {
    return this.#first.changes;
  }

  get snapshots(): Snapshots {
    return this.#first.snapshots;
  }

  get membership(): Membership {
    return this.#admission.membership;
  }

  /** This node's membership state, according to its own information. */
  get standing(): Standing {
    return this.#admission.standing;
  }

  awayFor(id: ReplicaId): ReturnType<PeerBook['awayFor']> {
    return this.#admission.book.awayFor(id);
  }

  /** Returns the labels, such as the zone, with which a node was configured. */
  labelsOf(node: number): Labels {
    return node === this.#options.id ? this.#options.labels : this.#admission.book.factsOf(node).labels;
  }

  /** Returns the address at which a node serves clients, or an empty string if none is known. */
  clientAddressOf(node: number): string {
    return (node === this.#options.id ? this.#admission : this.#admission.book.factsOf(node)).clientAddress;
  }

  /** Sets the address at which this node serves clients, and announces it to the peers. */
  advertise(address: string): void {
    this.#admission.clientAddress = address;
    if (!this.#stopped) this.#options.network.announce();
  }

  get peers(): ReadonlyMap<ReplicaId, PeerFacts> {
    return this.#admission.book.peers;
  }

  /** The reason why this node does not participate, or another warning for the operator. Empty if there is none. */
  get problem(): string {
    if (this.failure !== null) return this.failure.message;
    return this.#admission.remark || this.#groups.residents.problem || this.#first.remark;
  }

  get logDamaged(): boolean {
    return this.#admission.repair.phase !== 'whole';
  }

  /** True after `stop` or `fail`. */
  get isStopped(): boolean {
    return this.#stopped;
  }

  get electionTimeoutMs(): number {
    return this.#options.times.electionTimeoutMs;
  }

  get progress(): StorageProgress {
    return this.#progress;
  }

  /** Schedules a turn to run after the I/O events of the current event-loop iteration. */
  wake(): void {
    if (this.#turnAsked || this.#stopped) return;
    this.#turnAsked = true;
    this.#options.vigil?.end();
    this.#options.clock.endOfTurn(() => this.#turn());
  }

  /** Sends a placement command to the last known leader of its group. Delivery is not guaranteed. */
  order(word: GroupWord): void {
    this.#groups.order(word);
  }

  /** Requests a turn that flushes the network. Call it after queueing a frame outside a turn. */
  sent(): void {
    this.#sent = true;
    this.wake();
  }

  stop(): void {
    this.#stopped = true;
    this.#pulse.stop();
    this.#groups.stop();
    for (const tide of [this.#shared.writeTide, this.#shared.newsTide, this.#shared.spareTide]) tide.stop();
  }

  /**
   * Stops the node permanently after a fatal error: it no longer responds, sends or writes. The process keeps running.
   */
  fail(cause: unknown): void {
    if (this.failure !== null || this.#stopped) return;
    const why = this.#options.storage.failure() ?? cause;
    const text = why instanceof Error ? why.message : String(why);
    const error = new EraftError('ERAFT_FAILED', `node ${this.#options.id} has failed and stopped: ${text}`, {
      cause: why,
      outcome: 'unknown',
    });
    this.failure = error;
    this.stop();
    this.#options.logger.error('the node has failed', { error: why });
    this.#service?.onFailed(error);
    void this.#options.network.close();
  }

  /**
   * Creates a snapshot of each replica and compacts its log, except for the newest entries.
   * @returns The meta group's snapshot, with `bytes` set to the total size of all snapshots.
   * @throws EraftError (as a rejection) if a snapshot cannot be created.
   */
  compact(): ReturnType<Hosted<W>['compact']> {
    return this.#groups.compact();
  }

  // ---- One turn

  #turn(): void {
    this.#turnAsked = false;
    if (this.#stopped) return;
    try {
      this.#poll();
      const { busy } = this.#groups;
      this.#groups.endGathering();
      for (const hosted of busy) hosted.advance();
      this.#service?.beforeTurn();
      for (const { group } of busy) group.propose();
      this.#work();
      if (!this.#turnAsked) this.#options.vigil?.begin(this.#groups.awaitAnswer ? 'answer' : 'request');
      this.#groups.endTurn();
    } catch (error) {
      this.fail(error);
    }
  }

  /** Processes what the storage engine has completed since the last turn. */
  #poll(): void {
    const { storage } = this.#options;
    this.#progress = storage.poll();
    if (this.#progress.failureCode !== 0) throw storage.failure() ?? new Error('the storage engine has failed');
    this.#groups.onProgress(this.#progress);
    this.#admission.saved(this.#progress.durableSeq);
    if (this.#progress.responsesBytes > 0) this.answers.drain();
  }

  /** Handles each `Ready`, applies entries and lets the service respond, and repeats while that creates more work. */
  #work(): void {
    const { busy } = this.#groups;
    for (;;) {
      for (const { group } of busy) group.work();
      this.#handOut();
      for (const hosted of busy) hosted.apply();
      this.#admission.findCluster();
      const more = this.#service?.afterApply() ?? false;
      if (!this.#goesOn(more)) break;
    }
    const { phase } = this.#admission.repair;
    const isSettled = this.group.isSettled && (phase !== 'noting' || this.#groups.residents.bury());
    if (this.#admission.goOnWithRepair(this.group.node, isSettled)) this.#groups.touch(this.#first);
    for (const hosted of busy) if (hosted.tellRole()) this.#service?.onRole(hosted.group);
    if (this.#groups.census.look(busy)) this.wake(); // a request may be waiting for the new descriptor
    this.#handOut();
  }

  /** @param submittedWork - True if the service has just submitted something to the storage engine. */
  #goesOn(more: boolean): boolean {
    for (const hosted of this.#groups.busy) if (hosted.isReady || (more && !hosted.group.isBlocked)) return true;
    return false;
  }

  /**
   * Flushes to the network first and then to the disk. Replication takes longer than the local write, and the woken
   * writer thread may take this thread's CPU.
   */
  #handOut(): void {
    const hasWords = this.#groups.words.flush();
    if (this.#outbox.flush() || hasWords || this.#sent) this.#options.network.flush();
    this.#sent = false;
    this.#options.storage.log.startWrite();
    this.#options.storage.stateMachine.startDeferredApply();
  }

  #tick(now: number, afterPause: boolean): void {
    if (this.#stopped) return;
    this.#options.vigil?.end(true);
    try {
      this.#shared.convoy.disband();
      this.#admission.goOnWithNotes();
      this.#groups.tick(now, afterPause, this.#progress, this.#admission.isAdmitted);
      this.#service?.onTick(now);
    } catch (error) {
      this.fail(error);
    }
    this.wake();
  }

  #onStanding(): void {
    const { mayCampaign, takesPart } = this.#admission;
    for (const hosted of this.#groups.all) {
      const { group } = hosted;
      group.node.mayCampaign(hosted === this.#first ? mayCampaign : takesPart);
      if (!takesPart) this.#service?.onRole(group);
      this.#groups.touch(hosted);
    }
  }
}

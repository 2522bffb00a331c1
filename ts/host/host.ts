// ts/host: what joins the pure core, the log and state machine, and the network. The only room that has turns and timers.
//
// In:   frames of peers (NetworkHost), progress of the storage, proposals and reads of the service above (HostService).
// Out:  records to the log, frames to peers, entries to the state machine; then what became of proposals and reads.
// Not:  what a command means, clients, sessions (ts/kv). What Raft says (ts/raft): the host does as a Ready tells it.
// May import: ts/cluster, ts/raft, ts/base, ts/proto, ts/storage, ts/transport.
//
// host.ts is the event loop of one node: turns, ticks, failure. surroundings.ts says what it needs, and what it runs.
//   groups.ts   all groups of this node, and which have something to do       log/        records: made, written, applied, cut
//   hosted.ts   one group, with all that a host does for it                   peers/      messages in and out; who is there
//   group.ts    its Ready to writes, messages and applied entries             members/    who may take part; changes; repair
//   pulse.ts    ticks, and what a pause means                                 snapshots/  made, sent, received, installed
//   vigil.ts    polling between turns                                         shards/     groups that come, rest and go
// Start at Host.#turn: that is the order in which everything happens.
import { EraftError } from '../base/errors.js';
import type { Labels } from '../base/labels.js';
import type { Atlas } from '../cluster/atlas.js';
import type { GroupWord } from '../proto/group-words.js';
import type { ReplicaId } from '../raft/messages.js';
import type { Progress } from '../storage/index.js';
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
  /** The first group: all nodes belong to it. */
  readonly #first: Hosted<W>;
  readonly #groups: Groups<W>;
  #service: HostService<W> | null = null;
  #progress: Progress;
  #turnAsked = false;
  #sent = false;
  #stopped = false;

  constructor(options: HostOptions) {
    const { storage, times, id, group, clock } = options;
    this.#options = options;
    const tickMs = times.heartbeatIntervalMs / TICKS_PER_HEARTBEAT;
    this.#pulse = new Pulse(clock, tickMs, 2 * times.heartbeatIntervalMs, (now, afterPause) => {
      if (afterPause) options.logger.warn('this process was paused', { replica: id });
      this.#tick(now, afterPause);
    });
    this.#outbox = new Outbox(options.network, storage.log, this.tags);
    this.#progress = storage.poll();
    this.answers = new Answers(storage, this.tags);
    const recovery = storage.groups().find((g) => g.group === group) ?? newGroup(group);
    this.#admission = new Admission(
      {
        ...options,
        onStanding: () => this.#onStanding(),
        onDoubt: () => this.#groups.residents.doubt(),
        term: () => this.group.node.term,
        // Only a leader gives others its log: what it holds besides is not in force for anybody else.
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

  /** Takes part from now on. @throws EraftError when the network cannot be started */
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
      hosted.group.node.campaign(); // nobody to wait for
      groups.touch(hosted);
    }
  }

  /** The first group: who belongs to it belongs to the cluster. */
  get group(): Group<W> {
    return this.#first.group;
  }

  /** undefined: it has no replica here. */
  find(group: number): Group<W> | undefined {
    return this.#groups.find(group)?.group;
  }

  /** The snapshots of a group that has a replica here. */
  snapshotsOf(group: number): Snapshots | undefined {
    return this.#groups.find(group)?.snapshots;
  }

  /** All that have a replica here. */
  get groups(): readonly Group<W>[] {
    return [...this.#groups.all].map(({ group }) => group);
  }

  /** The shards of the cluster. */
  get atlas(): Atlas {
    return this.#groups.atlas;
  }

  /** Groups that have nothing to do. */
  get resting(): number {
    return this.#groups.rest.count;
  }

  hasBrokenLink(node: number): boolean {
    return this.#groups.reach.hasBrokenLink(node);
  }

  get records(): RecordCounts {
    return this.#groups.records;
  }

  /** The `problem`; else how far a snapshot of a shard is. */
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

  /** What this replica is to its cluster, as far as it can tell. */
  get standing(): Standing {
    return this.#admission.standing;
  }

  awayFor(id: ReplicaId): ReturnType<PeerBook['awayFor']> {
    return this.#admission.book.awayFor(id);
  }

  /** Where a node stands, as its operator has said. */
  labelsOf(node: number): Labels {
    return node === this.#options.id ? this.#options.labels : this.#admission.book.factsOf(node).labels;
  }

  /** Where clients reach a node; '': nowhere, as far as is known. */
  clientAddressOf(node: number): string {
    return (node === this.#options.id ? this.#admission : this.#admission.book.factsOf(node)).clientAddress;
  }

  /** Clients reach this node there from now on. */
  advertise(address: string): void {
    this.#admission.clientAddress = address;
    if (!this.#stopped) this.#options.network.announce();
  }

  get peers(): ReadonlyMap<ReplicaId, PeerFacts> {
    return this.#admission.book.peers;
  }

  /** Why this replica does not take part, or what else its operator should know; '' = nothing. */
  get problem(): string {
    if (this.failure !== null) return this.failure.message;
    return this.#admission.remark || this.#groups.residents.problem || this.#first.remark;
  }

  get logDamaged(): boolean {
    return this.#admission.repair.phase !== 'whole';
  }

  /** It does nothing any more. */
  get isStopped(): boolean {
    return this.#stopped;
  }

  get electionTimeoutMs(): number {
    return this.#options.times.electionTimeoutMs;
  }

  get progress(): Progress {
    return this.#progress;
  }

  /** Asks for a turn, at the end of what arrives now. */
  wake(): void {
    if (this.#turnAsked || this.#stopped) return;
    this.#turnAsked = true;
    this.#options.vigil?.end();
    this.#options.clock.endOfTurn(() => this.#turn());
  }

  /** Tells it to whoever leads the group, as far as is known. It may get lost. */
  order(word: GroupWord): void {
    this.#groups.order(word);
  }

  /** Something was given to the network outside of a turn. */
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

  /** Latches: from now on this replica answers nothing, says nothing and writes nothing. The process lives on. */
  fail(cause: unknown): void {
    if (this.failure !== null || this.#stopped) return;
    const why = this.#options.storage.failure() ?? cause;
    const text = why instanceof Error ? why.message : String(why);
    const error = new EraftError('ERAFT_FAILED', `replica ${this.#options.id} has failed and has stopped: ${text}`, {
      cause: why,
      outcome: 'unknown',
    });
    this.failure = error;
    this.stop();
    this.#options.logger.error('the replica has failed', { error: why });
    this.#service?.onFailed(error);
    void this.#options.network.close();
  }

  /**
   * Has a snapshot of each group made, and the log cut but for its newest part. Tells of that of the first group, with the bytes of all.
   *
   * @throws EraftError (rejects) what was in the way
   */
  compact(): ReturnType<Hosted<W>['compact']> {
    return this.#groups.compact();
  }

  // ---- one turn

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

  /** What the storage has done since the last turn. */
  #poll(): void {
    const { storage } = this.#options;
    this.#progress = storage.poll();
    if (this.#progress.failed !== 0) throw storage.failure() ?? new Error('the storage has failed');
    this.#groups.onProgress(this.#progress);
    this.#admission.saved(this.#progress.durable);
    if (this.#progress.answersBytes > 0) this.answers.drain();
  }

  /** Ready, apply, answers; and again, as long as one of them leads to more. */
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
    if (this.#groups.census.look(busy)) this.wake(); // somebody may wait for that
    this.#handOut();
  }

  /** @param more - something was handed to the storage */
  #goesOn(more: boolean): boolean {
    for (const hosted of this.#groups.busy) if (hosted.isReady || (more && !hosted.group.isBlocked)) return true;
    return false;
  }

  /** To the peers first, then to the disk: they need the longest, and the thread that writes may take this processor. */
  #handOut(): void {
    const hasWords = this.#groups.words.flush();
    if (this.#outbox.flush() || hasWords || this.#sent) this.#options.network.flush();
    this.#sent = false;
    this.#options.storage.log.write();
    this.#options.storage.machine.write();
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

// ts/kv: the key-value service over the groups of a node: client frames in, answers out.
//
// In:   whole client frames, from connections, peers that forward, and local links. Out: whole client frames.
// Not:  commands (Rust verifies, applies and answers them; here they are bytes), sockets (ts/server), elections (ts/host).
// May import: ts/host and all that lies below it.
//
// service.ts is what others see of it; replica.ts makes a whole replica of host, storage and network. router.ts brings each frame to
// whoever answers it. shard.ts has what is done for one group:
//   writes.ts    proposed by turn, answered in log order      reads.ts    confirmed by turn, one native call
//   waiting.ts   kept until there is a leader                 leader-hints.ts  who that is
//   change-feed.ts  for those who watch                       expiry.ts   keys whose time is over
//   loans/       transactions over several shards
// and of all of them together (local-shards.ts):
//   forwards.ts  passed on to the leader                      greeting.ts  who is welcome
//   results.ts   what is evaluated                            read-serving.ts  reads that may be made
//   user-desk.ts  users and their tokens                      access.ts    who may do what
//   cuts/        several shards at one moment                 splitting/   shards that are too large or too busy
import type { Bytes } from '../base/bytes.js';
import { guarded } from '../base/clock.js';
import { ERRORS, EraftError } from '../base/errors.js';
import type { Group, GroupListener } from '../host/group.js';
import type { Host, HostService } from '../host/host.js';
import { FEATURE, type Hello } from '../proto/control-frames.js';
import { FRAME } from '../proto/frame.js';
import { decodeForward, PEER_FRAME } from '../proto/peer-frames.js';
import type { ReplicaId } from '../raft/messages.js';
import type { Tls } from '../tls/tls.js';
import type { Guest } from '../transport/network.js';
import type { Access } from './access.js';
import { BackupBytes } from './backup-bytes.js';
import { Backups } from './backups.js';
import { Compactions } from './compactions.js';
import type { KvContext } from './context.js';
import { CutDesk } from './cuts/cut-desk.js';
import { Elsewhere } from './elsewhere.js';
import { Forwards } from './forwards.js';
import { kindOf } from './founders.js';
import { type GreetingOptions, Greetings } from './greeting.js';
import { serveGuest } from './guests.js';
import type { LeaderHint, LeaderHints, LeaderListener } from './leader-hints.js';
import { Leaders } from './leaders.js';
import { LocalShards } from './local-shards.js';
import { MemberDesk } from './member-desk.js';
import type { Gauges } from './metrics.js';
import { whyNoLeader, whyNoneElsewhere } from './no-leader.js';
import { type Peeked, Peeks } from './peeks.js';
import { PeerRequesters } from './peer-requesters.js';
import { Deadlines, type Pending } from './pending.js';
import { PlacementDesk } from './placement-desk.js';
import type { Requester } from './requester.js';
import { Router } from './router.js';
import { SnapshotDesk } from './snapshot-desk.js';
import { Splitter } from './splitting/splitter.js';
import type { ClusterStatus, ReplicaStatus } from './status.js';
import { StatusBoard } from './status-board.js';
import { UserDesk, type UserOptions } from './user-desk.js';
import type { VitalSigns } from './vital-signs.js';

export type { LeaderHint } from './leader-hints.js';

export interface KvServiceOptions
  extends Omit<KvContext, 'ask' | 'again' | 'isLed' | 'reject' | 'notLeader'>,
    GreetingOptions {
  readonly users: UserOptions;
  /** Of the data folder. */
  readonly founders: string;
  /** Of all ports. */
  readonly certificates: ReadonlySet<Tls>;
  /** undefined in virtual time, where nothing of the real machine may show. */
  readonly vitals: VitalSigns | undefined;
  /** Of its log. */
  readonly segmentBytes: number;
  /** Pinned views that the storage holds at once. */
  readonly viewsMax: number;
  /** After which it lets go of one that nobody uses. */
  readonly viewIdleMs: number;
  /** Role or term have changed. */
  readonly onState: (role: ReplicaStatus['role'], term: number) => void;
  readonly onFailed: (error: EraftError) => void;
}

export class KvService implements HostService<Pending> {
  readonly replica: ReplicaId;
  /** For the doors to ask: `handle` serves whatever they let through. */
  readonly access: Access;
  readonly snapshots: SnapshotDesk;
  readonly peeks: Peeks;
  readonly #bytes: BackupBytes;
  readonly #backups: Backups;
  readonly #cuts: CutDesk;
  readonly #compactions: Compactions;
  readonly #options: KvServiceOptions;
  readonly #host: Host<Pending>;
  readonly #context: KvContext;
  readonly #shards: LocalShards;
  readonly #forwards: Forwards;
  readonly #peers: PeerRequesters;
  readonly #deadlines: Deadlines;
  readonly #board: StatusBoard;
  readonly #greetings: Greetings;
  readonly #router: Router;
  readonly #placement: PlacementDesk;
  readonly #splitter: Splitter;
  readonly #users: UserDesk;
  readonly #leaders: Leaders;
  readonly #atTick = new Set<() => void>();
  #closed = false;

  constructor(options: KvServiceOptions) {
    this.replica = options.replica;
    this.snapshots = new SnapshotDesk(options.host);
    this.#options = options;
    this.#host = options.host;
    this.#context = {
      ...options,
      // A timer may meet a storage that has failed before the host has heard of it.
      clock: guarded(options.clock, (error) => this.#host.fail(error)),
      ask: (frame, from) => this.#router.take(frame, from, true),
      again: (frame, pending) => this.#router.again(frame, pending),
      isLed: (group) => Boolean(this.#host.atlas.find(group)?.leader || this.#shards.all.get(group)?.group.node.leader),
      reject: (pending, error) => this.#reject(pending, error),
      notLeader: (pending) => this.#reject(pending, this.#leaders.notLeader(pending.group)),
    };
    this.#shards = new LocalShards(this.#context);
    this.peeks = new Peeks(this.#context, this.#shards.all);
    this.#leaders = new Leaders(options, this.#shards.all);
    this.#forwards = new Forwards(this.#context);
    this.#peers = new PeerRequesters(this.#context, () => this.resume());
    this.#deadlines = new Deadlines(options.clock.now());
    const askPeer: Router['askPeer'] = (frame, from, to, deadlineMs) =>
      this.#router.askPeer(frame, from, to, deadlineMs);
    // Each replica of an engine needs the whole journal.
    this.#splitter = new Splitter(this.#context, kindOf(options.founders) === 'engine' ? new Map() : this.#shards.all);
    const ofShards = () => ({ unsplit: this.#splitter.unsplit, stuckLoans: this.#shards.stuckLoans });
    this.#board = new StatusBoard(options, ofShards, askPeer);
    this.#cuts = new CutDesk(this.#context, { ...options, shards: this.#shards, forwards: this.#forwards, askPeer });
    this.#bytes = new BackupBytes(this.#context, this.snapshots, this.#cuts.cutter);
    this.#backups = new Backups(this.#context, this.#bytes);
    this.#compactions = new Compactions(this.#context, this.snapshots, askPeer);
    const welcomed = ({ from }: Pending, { features }: Hello): void => {
      if ((features & FEATURE.direct) === 0n) this.#hints.tell(from);
      else this.#router.takeDirectly(from);
    };
    this.#greetings = new Greetings(options, this.#context, welcomed, () => this.whyNoLeader);
    this.#placement = new PlacementDesk(this.#context, options.segmentBytes);
    this.#users = new UserDesk(this.#context, options.users, askPeer);
    this.access = this.#users.access;
    this.#router = new Router({
      host: options.host,
      context: this.#context,
      greetings: this.#greetings,
      shards: this.#shards.all,
      elsewhere: new Elsewhere(this.#context, this.#forwards, this.#shards.shared.waiting, (node) =>
        this.#leaders.addressOf(node),
      ),
      forwards: this.#forwards,
      deadlines: this.#deadlines,
      board: this.#board,
      backups: this.#backups,
      cuts: this.#cuts,
      compactions: this.#compactions,
      members: new MemberDesk(this.#context, this.#placement, options.founders),
      placement: this.#placement,
      users: this.#users,
      viewsMax: options.viewsMax,
      viewIdleMs: options.viewIdleMs,
    });
  }

  /** '' until the cluster has formed. */
  get clusterId(): string {
    return this.#host.membership.cluster;
  }

  get leader(): LeaderHint {
    return this.#hints.leader;
  }

  /** Can it reach a leader? Shards go on without one of the first group. */
  get isLed(): boolean {
    return (
      this.leader.id !== 0 ||
      this.#host.atlas.shards.some(({ group, leader }) => leader !== 0 && group !== this.#host.group.id)
    );
  }

  get shardCount(): number {
    return this.#host.atlas.shards.length;
  }

  /** Groups that are led here, and have keys that expire. */
  get timedGroups(): number[] {
    return [...this.#shards.all].filter(([, { expiry }]) => expiry.isCounting).map(([group]) => group);
  }

  /** Is the shard of this key one of several, and without a leader? */
  isLeaderless(key: Bytes): boolean {
    const { atlas } = this.#host;
    return atlas.shards.length > 1 && atlas.shardOf(Buffer.from(key).toString('latin1'))?.leader === 0;
  }

  /** Where clients reach the members: host:port,… */
  get endpoints(): string {
    return this.#hints.endpoints;
  }

  /** Clients reach this replica there from now on; '': nowhere. Peers and clients are told. */
  advertise(address: string): void {
    this.#host.advertise(address);
    this.#leaders.followAddresses();
  }

  addToStatus(fields: () => object): void {
    this.#board.more = fields;
  }

  /** Calls `listener` when another one leads, and when clients reach members elsewhere. Returns how to stop that. */
  onLeaderChange(listener: LeaderListener): () => void {
    return this.#hints.listen(listener);
  }

  /** Calls `listener` whenever `isLed` may have changed. Returns how to stop that. */
  onLeaders(listener: () => void): () => void {
    const stop = this.#hints.listen(listener);
    this.#atTick.add(listener); // those of shards
    return () => {
      stop();
      this.#atTick.delete(listener);
    };
  }

  /** The bytes of a backup, with every write that was answered before. @param goOn - asked before each attempt while there is no leader */
  backup(goOn: () => boolean): AsyncGenerator<Uint8Array, void, undefined> {
    return this.#bytes.all(goOn);
  }

  /** For whoever waits for one. */
  get whyNoLeader(): string {
    return whyNoLeader(this.#options, this.#host.group) ?? 'there is a leader now';
  }

  /** Calls `run` once the cluster has an id: now, if it has one. */
  whenFormed(run: () => void): void {
    this.#greetings.whenFormed(run);
  }

  get role(): ReplicaStatus['role'] {
    return this.#board.role;
  }

  status(): ReplicaStatus {
    return this.#board.own();
  }

  /** Every replica of the cluster, each asked by its peer link; those that do not answer in time are marked. Never rejects. */
  clusterStatus(timeoutMs = 1_000): Promise<ClusterStatus> {
    return this.#board.cluster(timeoutMs);
  }

  /** For metrics: what is held for whom. */
  get gauges(): Gauges {
    return this.#shards.gauges(this.#forwards.count);
  }

  /**
   * Takes one client frame, valid only during the call. Answers come through `from`, some at once, most from a later turn;
   * what is wrong with a frame is an answer too.
   */
  handle(frame: Uint8Array, from: Requester): void {
    this.#router.take(frame, from);
  }

  /** A requester that was not ready may be now: reads for it go on. */
  resume(): void {
    this.#shards.resume();
  }

  /** See `Peeks.peek`. */
  peek(key: Bytes): Peeked {
    this.#router.demandOpen();
    return this.peeks.peek(key);
  }

  // ---- HostService

  onGroup(group: Group<Pending>): GroupListener<Pending> {
    return this.#shards.add(group);
  }

  onGone({ id }: Group<Pending>): void {
    this.#shards.remove(id);
  }

  beforeTurn(): void {
    this.#placement.beforeTurn();
    this.#shards.beforeTurn();
  }

  afterApply(): boolean {
    this.#greetings.sweep();
    const isAsked = this.#cuts.afterApply();
    return this.#shards.afterApply() || isAsked || this.#greetings.demandCluster();
  }

  onRole(group: Group<Pending>): void {
    const shard = this.#shards.all.get(group.id);
    if (shard === undefined) return;
    shard.onRole();
    this.#leaders.lookUp(shard);
    if (group === this.#host.group) {
      if (group.node.role !== 'leader') this.#placement.failAll(() => this.#hints.notLeader());
      this.#options.onState(this.#board.role, group.node.term);
    }
    this.#router.onRole(shard);
  }

  onTick(now: number): void {
    this.#backups.sweep(now);
    this.#cuts.tick(now);
    this.#compactions.sweep(now);
    this.#deadlines.advance(now, (pending) => {
      const shard = this.#shards.all.get(pending.group);
      const code = pending.expire(
        shard === undefined ? whyNoneElsewhere(this.#options, pending.group) : whyNoLeader(this.#options, shard.group),
      );
      if (code !== null) this.#options.counters.reject(code);
    });
    for (const listener of this.#atTick) listener();
    this.#leaders.followAddresses();
    this.#forwards.tick();
    this.#greetings.sweep();
    this.#router.sweepViews();
    this.#router.lookElsewhere();
    this.#placement.tick(now);
    this.#splitter.tick(now);
    this.#users.tick(now);
    this.#shards.tick((shard) => this.#router.releaseWaiting(shard));
    if (this.#host.standing === 'removed') this.#leaders.lookUp(this.#shards.first);
  }

  onForward(from: ReplicaId, kind: number, head: Uint8Array, frame: Uint8Array): void {
    if (kind === PEER_FRAME.forwarded) {
      this.#forwards.onAnswer(from, head, frame);
      return;
    }
    const { request, deadlineMs } = decodeForward(head);
    if (frame[0] !== FRAME.status) this.#options.counters.forwardedIn++;
    this.#router.takeForwarded(frame, this.#peers.requester(from, request), deadlineMs);
  }

  onGuest(frame: Uint8Array, guest: Guest): void {
    serveGuest(this, frame, guest);
  }

  onConnected(id: ReplicaId, connected: boolean): void {
    if (!connected) this.#forwards.onDisconnected(id);
    for (const shard of this.#shards.all.values()) {
      this.#leaders.lookUp(shard);
      if (connected && id === shard.hints.leader.id) this.#router.releaseWaiting(shard);
    }
  }

  onFailed(error: EraftError): void {
    const message = error.message;
    const honest = (inDoubt: boolean) =>
      new EraftError('ERAFT_FAILED', message, { cause: error, outcome: inDoubt ? 'unknown' : 'not-applied' });
    this.#board.onFailed();
    this.close(honest);
    this.#options.onFailed(error);
  }

  /** Answers everything that is pending with `error`, and what comes from now on. */
  close(error: (inDoubt: boolean) => EraftError): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#router.close(error);
    this.#cuts.close(error(false));
    this.#board.onDown();
    for (const shard of this.#shards.all.values()) shard.failAll(error); // it knows which writes have reached no log
    this.#deadlines.failAll(error);
    const { code, message } = error(false);
    this.#host.tags.abandon(ERRORS[code].wire, message);
  }

  get #hints(): LeaderHints {
    return this.#shards.first.hints;
  }

  #reject(pending: Pending, error: EraftError): void {
    if (error.code !== 'ERAFT_KEY_LENT') this.#options.counters.reject(error.code); // that one merely waits
    pending.fail(error);
  }
}

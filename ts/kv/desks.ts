import { guarded } from '../base/clock.js';
import { ERRORS, EraftError } from '../base/errors.js';
import type { RaftDriver } from '../host/group.js';
import type { ReplicaListener } from '../host/group-listener.js';
import type { MultiRaft, MultiRaftService } from '../host/host.js';
import { FEATURE, type Hello } from '../proto/control-frames.js';
import { FRAME } from '../proto/frame.js';
import { decodeForward, PEER_FRAME } from '../proto/peer-frames.js';
import type { ReplicaId } from '../raft/messages.js';
import type { JoinRequest } from '../transport/network.js';
import { serveGuest } from './access/guests.js';
import { UserDesk } from './access/user-desk.js';
import { MemberDesk } from './admin/member-desk.js';
import { PlacementDesk } from './admin/placement-desk.js';
import { Backups } from './backups/backups.js';
import { BackupBytes } from './backups/bytes.js';
import { Compactions } from './backups/compactions.js';
import { SnapshotDesk } from './backups/snapshot-desk.js';
import type { KvContext } from './context.js';
import { CutDesk } from './cuts/cut-desk.js';
import { kindOf } from './founders.js';
import { LocalShards } from './local-shards.js';
import { Deadlines, type Pending } from './pending.js';
import { Peeks } from './reads/peeks.js';
import { Elsewhere } from './routing/elsewhere.js';
import { Forwards } from './routing/forwards.js';
import { Greetings } from './routing/greeting.js';
import { Leaders } from './routing/leaders.js';
import { whyNoLeader, whyNoneElsewhere } from './routing/no-leader.js';
import { PeerRequesters } from './routing/peer-requesters.js';
import { Router } from './routing/router.js';
import type { KvServiceOptions } from './service-options.js';
import { Splitter } from './splitting/splitter.js';
import { StatusBoard } from './status/board.js';

/** The internals of the service. Creates its components, and dispatches events from `MultiRaft` to them. */
export class Desks implements MultiRaftService<Pending> {
  readonly snapshots: SnapshotDesk;
  readonly peeks: Peeks;
  readonly bytes: BackupBytes;
  readonly #backups: Backups;
  readonly #cuts: CutDesk;
  readonly #compactions: Compactions;
  readonly #options: KvServiceOptions;
  readonly #host: MultiRaft<Pending>;
  readonly #context: KvContext;
  readonly shards: LocalShards;
  readonly forwards: Forwards;
  readonly #peers: PeerRequesters;
  readonly #deadlines: Deadlines;
  readonly board: StatusBoard;
  readonly greetings: Greetings;
  readonly router: Router;
  readonly #placement: PlacementDesk;
  readonly #splitter: Splitter;
  readonly users: UserDesk;
  readonly leaders: Leaders;
  #closed = false;

  constructor(options: KvServiceOptions) {
    this.snapshots = new SnapshotDesk(options.host);
    this.#options = options;
    this.#host = options.host;
    this.#context = {
      ...options,
      // A timer callback may hit a storage failure before `MultiRaft` has noticed it, so exceptions in timers fail the
      // node.
      clock: guarded(options.clock, (error) => this.#host.fail(error)),
      ask: (frame, from) => this.router.take(frame, from, true),
      again: (frame, pending) => this.router.again(frame, pending),
      isLed: (group) => Boolean(this.#host.shardMap.find(group)?.leader || this.shards.all.get(group)?.group.raft.leader),
      reject: (pending, error) => this.#reject(pending, error),
      notLeader: (pending) => this.#reject(pending, this.leaders.notLeader(pending.group)),
    };
    this.shards = new LocalShards(this.#context);
    this.peeks = new Peeks(this.#context, this.shards.all);
    this.leaders = new Leaders(options, this.shards);
    this.forwards = new Forwards(this.#context);
    this.#peers = new PeerRequesters(this.#context, () => this.shards.resume());
    this.#deadlines = new Deadlines(options.clock.now());
    const askPeer: Router['askPeer'] = (frame, from, to, deadlineMs) =>
      this.router.askPeer(frame, from, to, deadlineMs);
    // A replicated state machine is never split, because each of its nodes needs the whole journal.
    this.#splitter = new Splitter(this.#context, kindOf(options.founders) === 'engine' ? new Map() : this.shards.all);
    const ofShards = () => ({ blockedSplits: this.#splitter.unsplit, blockedTransactions: this.shards.stuckLoans });
    this.board = new StatusBoard(options, ofShards, askPeer);
    this.#cuts = new CutDesk(this.#context, { ...options, shards: this.shards, forwards: this.forwards, askPeer });
    this.bytes = new BackupBytes(this.#context, this.snapshots, this.#cuts.cutter);
    this.#backups = new Backups(this.#context, this.bytes);
    this.#compactions = new Compactions(this.#context, this.snapshots, askPeer);
    const welcomed = ({ from }: Pending, { features }: Hello): void => {
      if ((features & FEATURE.direct) === 0n) this.leaders.ofCluster.tell(from);
      else this.router.takeDirectly(from);
    };
    this.greetings = new Greetings(options, this.#context, welcomed, () => this.leaders.whyNone);
    this.#placement = new PlacementDesk(this.#context, options.segmentBytes);
    this.users = new UserDesk(this.#context, options.users, askPeer);
    this.router = new Router({
      host: options.host,
      context: this.#context,
      greetings: this.greetings,
      shards: this.shards.all,
      elsewhere: new Elsewhere(this.#context, this.forwards, this.shards.shared.waiting, (node) =>
        this.leaders.addressOf(node),
      ),
      forwards: this.forwards,
      deadlines: this.#deadlines,
      board: this.board,
      backups: this.#backups,
      cuts: this.#cuts,
      compactions: this.#compactions,
      members: new MemberDesk(this.#context, this.#placement, options.founders),
      placement: this.#placement,
      users: this.users,
      viewsMax: options.viewsMax,
      viewIdleMs: options.viewIdleMs,
    });
  }

  onReplicaAdded(group: RaftDriver<Pending>): ReplicaListener<Pending> {
    return this.shards.add(group);
  }

  onReplicaRemoved({ id }: RaftDriver<Pending>): void {
    this.shards.remove(id);
  }

  beforeTurn(): void {
    this.#placement.beforeTurn();
    this.shards.beforeTurn();
  }

  afterApply(): boolean {
    this.greetings.sweep();
    const isAsked = this.#cuts.afterApply();
    return this.shards.afterApply() || isAsked || this.greetings.demandCluster();
  }

  onRoleChange(group: RaftDriver<Pending>): void {
    const shard = this.shards.all.get(group.id);
    if (shard === undefined) return;
    shard.onRole();
    this.leaders.lookUp(shard);
    if (group === this.#host.group) {
      if (group.raft.role !== 'leader') this.#placement.failAll(() => this.leaders.ofCluster.notLeader());
      this.#options.onState(this.board.role, group.raft.term);
    }
    this.router.onRole(shard);
  }

  onTick(now: number): void {
    this.#backups.sweep(now);
    this.#cuts.tick(now);
    this.#compactions.sweep(now);
    this.#deadlines.advance(now, (pending) => {
      const shard = this.shards.all.get(pending.group);
      const code = pending.expire(
        shard === undefined ? whyNoneElsewhere(this.#options, pending.group) : whyNoLeader(this.#options, shard.group),
      );
      if (code !== null) this.#options.counters.reject(code);
    });
    this.leaders.tick();
    this.forwards.tick();
    this.greetings.sweep();
    this.router.sweepViews();
    this.router.lookElsewhere();
    this.#placement.tick(now);
    this.#splitter.tick(now);
    this.users.tick(now);
    this.shards.tick((shard) => this.router.releaseWaiting(shard));
  }

  onForward(from: ReplicaId, kind: number, head: Uint8Array, frame: Uint8Array): void {
    if (kind === PEER_FRAME.forwardReply) {
      this.forwards.onAnswer(from, head, frame);
      return;
    }
    const { request, deadlineMs } = decodeForward(head);
    if (frame[0] !== FRAME.status) this.#options.counters.forwardedIn++;
    this.router.takeForwarded(frame, this.#peers.requester(from, request), deadlineMs);
  }

  onJoinRequest(frame: Uint8Array, guest: JoinRequest): void {
    serveGuest({ access: this.users.access, handle: (asked, from) => this.router.take(asked, from) }, frame, guest);
  }

  onConnected(id: ReplicaId, connected: boolean): void {
    if (!connected) this.forwards.onDisconnected(id);
    for (const shard of this.shards.all.values()) {
      this.leaders.lookUp(shard);
      if (connected && id === shard.hints.leader.id) this.router.releaseWaiting(shard);
    }
  }

  onFailed(error: EraftError): void {
    const message = error.message;
    const honest = (inDoubt: boolean) =>
      new EraftError('ERAFT_FAILED', message, { cause: error, outcome: inDoubt ? 'unknown' : 'not-applied' });
    this.board.onFailed();
    this.close(honest);
    this.#options.onFailed(error);
  }

  /** Fails all pending and future requests with the error that `makeError` returns. */
  close(error: (inDoubt: boolean) => EraftError): void {
    if (this.#closed) return;
    this.#closed = true;
    this.router.close(error);
    this.#cuts.close(error(false));
    this.board.onDown();
    // first, because a shard knows which writes were never proposed
    for (const shard of this.shards.all.values()) shard.failAll(error);
    this.#deadlines.failAll(error);
    const { code, message } = error(false);
    this.#host.tags.failAll(ERRORS[code].wire, message);
  }

  #reject(pending: Pending, error: EraftError): void {
    // a lock conflict is retried, so it is not counted as a rejection
    if (error.code !== 'ERAFT_KEY_LENT') this.#options.counters.reject(error.code);
    pending.fail(error);
  }
}

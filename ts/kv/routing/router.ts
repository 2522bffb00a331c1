import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import type { MultiRaft } from '../../host/host.js';
import { decodeBackupRequest, decodeCompactRequest, encodeCompactReply } from '../../proto/backup-frames.js';
import { decodeChangeRequest } from '../../proto/change-frames.js';
import { encodeError, encodeStatusReply } from '../../proto/control-frames.js';
import { decodeCrossShardSnapshotRequest } from '../../proto/cut-frames.js';
import { FRAME, type FrameHeader, frameBody, readFrameHeader, readRequestId } from '../../proto/frame.js';
import { decodeBatchKind } from '../../proto/loans.js';
import { decodeMembersRequest } from '../../proto/members.js';
import { decodePlacementRequest } from '../../proto/placement.js';
import { decodeReadSummary } from '../../proto/read-batch.js';
import { encodeShardMap } from '../../proto/shard-map.js';
import { malformed } from '../../proto/table.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { UserDesk } from '../access/user-desk.js';
import type { MemberDesk } from '../admin/member-desk.js';
import type { PlacementDesk } from '../admin/placement-desk.js';
import { asEraftError } from '../answer.js';
import type { Backups } from '../backups/backups.js';
import type { Compactions } from '../backups/compactions.js';
import type { CutDesk } from '../cuts/cut-desk.js';
import { type Deadlines, Pending } from '../pending.js';
import { ScanDesk, type ScanDeskParts } from '../reads/scan-desk.js';
import { NOBODY, type Requester } from '../requester.js';
import type { Shard } from '../shard.js';
import type { StatusBoard } from '../status/board.js';
import type { Elsewhere } from './elsewhere.js';
import type { Greetings } from './greeting.js';
import { refuseMisdirected } from './misdirected.js';
import { ToLeader } from './to-leader.js';

/** The handlers to which the router dispatches frames. */
export interface RouterParts extends ScanDeskParts {
  readonly host: MultiRaft<Pending>;
  readonly greetings: Greetings;
  readonly elsewhere: Elsewhere;
  readonly deadlines: Deadlines;
  readonly board: StatusBoard;
  readonly backups: Backups;
  readonly cuts: CutDesk;
  readonly compactions: Compactions;
  readonly members: MemberDesk;
  readonly placement: PlacementDesk;
  readonly users: UserDesk;
}

/** The frame kinds that concern the whole cluster. They go to the meta group, whatever group their header names. */
const OF_CLUSTER: ReadonlySet<number> = new Set([
  ...[FRAME.hello, FRAME.status, FRAME.members, FRAME.shards, FRAME.placement, FRAME.compact, FRAME.users],
]);

const DEADLINE_MS_DEFAULT = 5_000;
const DEADLINE_MS_MAX = 600_000;

/** Routes each client frame to a local handler, to the leader, or to a queue. */
export class Router {
  readonly #parts: RouterParts;
  readonly #toLeader: ToLeader;
  readonly #scans: ScanDesk;
  readonly #direct = new WeakSet<Requester>(); // clients that send only to leaders and do not want forwarding
  #closed: ((inDoubt: boolean) => EraftError) | null = null;

  constructor(parts: RouterParts) {
    this.#parts = parts;
    this.#toLeader = new ToLeader(parts.context, parts.forwards);
    this.#scans = new ScanDesk(parts, this.#toLeader, (frame, to) => this.askPeer(frame, NOBODY, to));
  }

  /** Rejects all future requests with the error that `makeError` returns. */
  close(error: (inDoubt: boolean) => EraftError): void {
    this.#closed = error;
  }

  /** @throws EraftError if the router is closed. */
  demandOpen(): void {
    if (this.#closed !== null) throw this.#closed(false);
  }

  /**
   * Handles a frame from a client.
   *
   * @param isInternal - True if this node itself sent the frame, which allows transaction steps.
   */
  take(frame: Uint8Array, from: Requester, isOwn = false): void {
    let header: FrameHeader;
    try {
      if (frame.length > LIMITS.clientFrameBytesMax) {
        const details = { bytes: frame.length, bytesMax: LIMITS.clientFrameBytesMax };
        throw new EraftError(
          'ERAFT_FRAME_TOO_LARGE',
          `the request has ${frame.length} bytes, but the limit is ${details.bytesMax}`,
          details,
        );
      }
      header = readFrameHeader(frame);
      if (header.kind === FRAME.write && !isOwn && decodeBatchKind(frameBody(frame)) === 'loan')
        throw malformed('a transaction step, which only nodes may send');
    } catch (error) {
      const request = frame.length >= 12 ? readRequestId(frame) : 0;
      from.reply(encodeError(asEraftError(error), this.#parts.host.group.id, request));
      return;
    }
    const pending = this.#pending(from, header, header.deadlineMs);
    pending.isForeign = this.#direct.has(from);
    this.#route(frame, header, pending);
  }

  /**
   * Marks a client that connects to leaders directly. Its requests are rejected instead of forwarded if this node is
   * not the leader.
   */
  takeDirectly(from: Requester): void {
    this.#direct.add(from);
  }

  /** Handles a frame that a peer has forwarded. */
  takeForwarded(frame: Uint8Array, from: Requester, deadlineMs: number): void {
    const header = readFrameHeader(frame);
    const pending = this.#pending(from, header, deadlineMs);
    pending.isForeign = true;
    this.#route(frame, header, pending);
  }

  /** Routes a request again after it has waited on this node. */
  again(frame: Uint8Array, pending: Pending): void {
    pending.waitsFor = null;
    pending.discharge();
    if (!pending.abandoned()) this.#route(frame, readFrameHeader(frame), pending);
  }

  /** Called when a replica's role or leader has changed. */
  onRole(shard: Shard): void {
    if (shard.group.raft.role !== 'leader') this.#scans.views.leaveToOthers(shard.group.id);
    this.releaseWaiting(shard);
  }

  /** Retries the queued requests for shards that have no local replica. Called on each tick. */
  lookElsewhere(): void {
    this.#parts.elsewhere.look((frame, pending) => this.#route(frame, readFrameHeader(frame), pending));
  }

  /** Closes the read snapshots that are idle, or whose clients have disconnected. */
  sweepViews(): void {
    this.#scans.views.sweep();
  }

  /** Routes the requests that were waiting for a leader, if the shard now has one. */
  releaseWaiting({ group, waiting }: Shard): void {
    const { leader, successor } = group.raft;
    if (waiting.isEmpty || leader === 0 || successor !== 0) return;
    waiting.release((frame, pending) => this.#route(frame, readFrameHeader(frame), pending));
  }

  /** Sends a request to a peer. Returns false if the peer is unreachable. */
  askPeer(frame: Uint8Array, from: Requester, to: ReplicaId, deadlineMs = 1_000): boolean {
    const pending = this.#pending(from, readFrameHeader(frame), deadlineMs);
    return this.#parts.forwards.take(frame, pending, to);
  }

  #pending(from: Requester, { kind, group, request }: FrameHeader, deadlineMs: number): Pending {
    const patience = Math.min(deadlineMs === 0 ? DEADLINE_MS_DEFAULT : deadlineMs, DEADLINE_MS_MAX);
    const pending = new Pending(from, kind, group, request, this.#parts.context.clock.now() + patience);
    this.#parts.deadlines.add(pending);
    return pending;
  }

  #route(frame: Uint8Array, header: FrameHeader, pending: Pending): void {
    try {
      this.demandOpen();
      const { shards, host, context } = this.#parts;
      if (refuseMisdirected(context, frame, pending)) return;
      if (this.#parts.cuts.read(frame, pending)) return;
      const first = host.group.id;
      const shard = shards.get(OF_CLUSTER.has(header.kind) ? first : header.group);
      // A replica that is still waiting for its initial data cannot serve requests.
      const isHere = shard !== undefined && (shard.group.id === first || shard.group.applier.applied > 0);
      if (header.kind === FRAME.backup) this.#onBackup(frame, pending);
      else if (header.kind === FRAME.watch) this.#onWatch(frame, pending, isHere ? shard : undefined);
      else if (header.kind === FRAME.crossShardSnapshot) this.#onCut(frame, pending, isHere ? shard : undefined);
      else if (!isHere) this.#toOthers(frame, pending);
      else this.#dispatch(frame, pending, shard);
    } catch (error) {
      this.#parts.context.reject(pending, asEraftError(error));
    }
  }

  /**
   * Routes a request to a node that has a replica of the group. A leader-only request is rejected instead, so that its
   * sender refreshes its route.
   */
  #toOthers(frame: Uint8Array, pending: Pending): void {
    if (pending.isForeign) this.#parts.context.notLeader(pending);
    else this.#parts.elsewhere.take(frame, pending);
  }

  #dispatch(frame: Uint8Array, pending: Pending, shard: Shard): void {
    switch (pending.kind) {
      case FRAME.hello:
        this.#parts.greetings.take(frameBody(frame), pending);
        break;
      case FRAME.write:
        this.#toLeader.pass(frame, pending, shard, () => shard.loans.write(frame, pending));
        break;
      case FRAME.read:
        this.#onRead(frame, pending, shard);
        break;
      case FRAME.scan:
        this.#scans.take(frame, pending, shard);
        break;
      case FRAME.status:
        this.#onStatus(pending);
        break;
      case FRAME.closeReadSnapshot:
        this.#scans.closeView(frame, pending, shard);
        break;
      case FRAME.members:
        pending.isChange = decodeMembersRequest(frameBody(frame)).type !== 'list';
        this.#toLeader.pass(frame, pending, shard, () => {
          if (!this.#parts.members.take(frameBody(frame), pending)) shard.waiting.take(frame, pending);
        });
        break;
      case FRAME.shards:
        pending.reply(encodeShardMap(this.#parts.host.shardMap.map, pending.group, pending.request));
        break;
      case FRAME.placement:
        pending.isChange = decodePlacementRequest(frameBody(frame)).type !== 'shards';
        this.#toLeader.pass(frame, pending, shard, () => this.#parts.placement.take(frameBody(frame), pending));
        break;
      case FRAME.compact:
        this.#onCompact(frame, pending);
        break;
      case FRAME.users:
        this.#parts.users.take(frameBody(frame), pending);
        break;
      default:
        throw malformed(`frame kind ${pending.kind}`);
    }
  }

  #onRead(frame: Uint8Array, pending: Pending, shard: Shard): void {
    const body = frameBody(frame);
    const head = decodeReadSummary(body);
    shard.loans.watch(frame, pending);
    if (head.isFromCrossShardSnapshot) throw new EraftError('ERAFT_SNAPSHOT_LOST', 'the cross-shard snapshot is no longer open on this node. Retry the read');
    if (head.linearizable) this.#toLeader.pass(frame, pending, shard, () => shard.reads.takeRead(body, head, pending));
    else shard.reads.takeRead(body, head, pending);
  }

  /**
   * Forwards only probe requests. A forwarded request appears to come from a peer, so forwarding the others would let a
   * client reach the peer-only steps.
   */
  #onCut(frame: Uint8Array, pending: Pending, shard: Shard | undefined): void {
    const request = decodeCrossShardSnapshotRequest(frameBody(frame));
    const take = (): void => this.#parts.cuts.take(request, pending);
    if (request.type !== 'look') take();
    else if (shard === undefined) this.#toOthers(frame, pending);
    else this.#toLeader.pass(frame, pending, shard, take);
  }

  /**
   * Any replica with a working disk can serve a watch. The cluster id is checked first, because a cursor from another
   * cluster may name a group that does not exist.
   */
  #onWatch(frame: Uint8Array, pending: Pending, shard: Shard | undefined): void {
    const request = decodeChangeRequest(frameBody(frame), pending.group);
    const { clusterId } = this.#parts.host.membership;
    if (clusterId === '') throw new EraftError('ERAFT_UNAVAILABLE', 'the cluster has not formed yet');
    if (request.cluster !== '' && request.cluster !== clusterId)
      throw new EraftError(
        'ERAFT_HISTORY_LOST',
        'the cursor belongs to another cluster, or predates a restore. Start a new watch',
      );
    if (shard === undefined) this.#toOthers(frame, pending);
    else if (shard.feed.isStuck) this.#toLeader.pass(frame, pending, shard, () => shard.feed.take(request, pending));
    else shard.feed.take(request, pending);
  }

  /**
   * Routes a backup request to the node that is producing the backup, because a client may switch nodes between parts.
   */
  #onBackup(frame: Uint8Array, pending: Pending): void {
    const request = decodeBackupRequest(frameBody(frame));
    const { host, backups, forwards } = this.#parts;
    if (request.node === host.membership.id || request.node === 0) backups.take(request, pending);
    else if (pending.isForeign || !forwards.take(frame, pending, request.node)) {
      throw new EraftError(
        'ERAFT_UNAVAILABLE',
        `node ${request.node}, which is producing the backup, is unreachable`,
      );
    }
  }

  #onCompact(frame: Uint8Array, pending: Pending): void {
    const job = decodeCompactRequest(frameBody(frame));
    const { compactions } = this.#parts;
    const { group, request } = pending;
    if (pending.isForeign) pending.reply(encodeCompactReply([compactions.own(job)], group, request));
    else {
      void compactions
        .everywhere(job, this.#halfOf(pending))
        .then((replicas) => pending.reply(encodeCompactReply(replicas, group, request)));
    }
  }

  /** Returns half of the request's remaining time, so that this node can still respond if a peer times out. */
  #halfOf(pending: Pending): number {
    return Math.max(1, (pending.deadline - this.#parts.context.clock.now()) / 2);
  }

  #onStatus(pending: Pending): void {
    const { group, request } = pending;
    const answer = (status: unknown): void => pending.reply(encodeStatusReply(JSON.stringify(status), group, request));
    if (pending.isForeign) answer(this.#parts.board.measured());
    else void this.#parts.board.cluster(this.#halfOf(pending)).then(answer);
  }
}

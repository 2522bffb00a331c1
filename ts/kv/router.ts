import { EraftError } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';
import type { Group } from '../host/group.js';
import type { Host } from '../host/host.js';
import { replicaAt } from '../host/shard-members.js';
import { decodeBackupRequest, decodeCompactRequest, encodeCompactReply } from '../proto/backup-frames.js';
import { decodeChangeRequest } from '../proto/change-frames.js';
import { decodeCloseView, encodeCloseView, encodeError, encodeStatusReply } from '../proto/control-frames.js';
import { decodeCutRequest } from '../proto/cut-frames.js';
import { FRAME, type FrameHeader, frameBody, frameOf, readFrameHeader, requestOf } from '../proto/frame.js';
import { decodeBatchKind } from '../proto/loans.js';
import { decodeMembersRequest } from '../proto/members.js';
import { decodePlacementRequest } from '../proto/placement.js';
import { decodeReadHead } from '../proto/read-batch.js';
import { nodeOf } from '../proto/replica-ids.js';
import { decodeScanRequest, SNAPSHOT } from '../proto/scan-frames.js';
import { encodeShardMap } from '../proto/shard-map.js';
import { copyOf, malformed } from '../proto/table.js';
import type { ReplicaId } from '../raft/messages.js';
import { asEraftError } from './answer.js';
import type { Backups } from './backups.js';
import type { Compactions } from './compactions.js';
import type { KvContext } from './context.js';
import type { CutDesk } from './cuts/cut-desk.js';
import type { Elsewhere } from './elsewhere.js';
import type { Forwards } from './forwards.js';
import type { Greetings } from './greeting.js';
import type { MemberDesk } from './member-desk.js';
import { refuseMisdirected } from './misdirected.js';
import { PeerRequester } from './peer-requesters.js';
import { type Deadlines, Pending } from './pending.js';
import type { PlacementDesk } from './placement-desk.js';
import { NOBODY, type Requester } from './requester.js';
import type { Shard } from './shard.js';
import type { StatusBoard } from './status-board.js';
import type { UserDesk } from './user-desk.js';
import { Views } from './views.js';

/** Where frames may go. */
export interface RouterParts {
  readonly host: Host<Pending>;
  readonly context: KvContext;
  readonly greetings: Greetings;
  /** By group. */
  readonly shards: ReadonlyMap<number, Shard>;
  readonly elsewhere: Elsewhere;
  readonly forwards: Forwards;
  readonly deadlines: Deadlines;
  readonly board: StatusBoard;
  readonly backups: Backups;
  readonly cuts: CutDesk;
  readonly compactions: Compactions;
  readonly members: MemberDesk;
  readonly placement: PlacementDesk;
  readonly users: UserDesk;
  readonly viewsMax: number;
  readonly viewIdleMs: number;
}

/** Frames about the cluster, whichever group they name. */
const OF_CLUSTER: ReadonlySet<number> = new Set([
  ...[FRAME.hello, FRAME.status, FRAME.members, FRAME.shards, FRAME.placement, FRAME.compact, FRAME.users],
]);

const DEADLINE_MS_DEFAULT = 5_000;
const DEADLINE_MS_MAX = 600_000;

/** Brings each client frame to whoever answers it: here, at the leader, or later. */
export class Router {
  readonly #parts: RouterParts;
  readonly #views: Views;
  readonly #direct = new WeakSet<Requester>(); // who send nothing but what is for a leader
  #closed: ((inDoubt: boolean) => EraftError) | null = null;

  constructor(parts: RouterParts) {
    this.#parts = parts;
    this.#views = new Views(parts.viewsMax, parts.viewIdleMs, parts.context.clock, (view, group) =>
      this.#closeView(view, group),
    );
  }

  /** Whatever comes from now on is answered with `error`. */
  close(error: (inDoubt: boolean) => EraftError): void {
    this.#closed = error;
  }

  /** @throws EraftError once it is closed */
  demandOpen(): void {
    if (this.#closed !== null) throw this.#closed(false);
  }

  /** A frame that a client has sent to this replica. @param isOwn - the node itself asks */
  take(frame: Uint8Array, from: Requester, isOwn = false): void {
    let header: FrameHeader;
    try {
      if (frame.length > LIMITS.clientFrameBytesMax) {
        const details = { bytes: frame.length, bytesMax: LIMITS.clientFrameBytesMax };
        throw new EraftError(
          'ERAFT_FRAME_TOO_LARGE',
          `the message has ${frame.length} bytes; the limit is ${details.bytesMax}`,
          details,
        );
      }
      header = readFrameHeader(frame);
      if (header.kind === FRAME.write && !isOwn && decodeBatchKind(frameBody(frame)) === 'loan')
        throw malformed('loans are a matter between nodes');
    } catch (error) {
      const request = frame.length >= 12 ? requestOf(frame) : 0;
      from.reply(encodeError(asEraftError(error), this.#parts.host.group.id, request));
      return;
    }
    const pending = this.#pending(from, header, header.deadlineMs);
    pending.isForeign = this.#direct.has(from);
    this.#route(frame, header, pending);
  }

  /** What comes from there is for a leader alone. */
  takeDirectly(from: Requester): void {
    this.#direct.add(from);
  }

  /** One that another replica has passed on. */
  takeForwarded(frame: Uint8Array, from: Requester, deadlineMs: number): void {
    const header = readFrameHeader(frame);
    const pending = this.#pending(from, header, deadlineMs);
    pending.isForeign = true;
    this.#route(frame, header, pending);
  }

  /** One that has waited here. */
  again(frame: Uint8Array, pending: Pending): void {
    pending.waitsFor = null;
    pending.discharge();
    if (!pending.abandoned()) this.#route(frame, readFrameHeader(frame), pending);
  }

  /** Role or leader have changed. */
  onRole(shard: Shard): void {
    if (shard.group.node.role !== 'leader') this.#views.leaveToOthers(shard.group.id);
    this.releaseWaiting(shard);
  }

  /** At each tick: what no node could take that has its group. */
  lookElsewhere(): void {
    this.#parts.elsewhere.look((frame, pending) => this.#route(frame, readFrameHeader(frame), pending));
  }

  /** Views of clients that have gone end. */
  sweepViews(): void {
    this.#views.sweep();
  }

  /** Those that waited for a leader, now that there is one. */
  releaseWaiting({ group, waiting }: Shard): void {
    const { leader, successor } = group.node;
    if (waiting.isEmpty || leader === 0 || successor !== 0) return;
    waiting.release((frame, pending) => this.#route(frame, readFrameHeader(frame), pending));
  }

  /** Asks another replica. False: it cannot be reached now. */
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
      // One that waits for its first data knows nothing.
      const isHere = shard !== undefined && (shard.group.id === first || shard.group.applier.applied > 0);
      if (header.kind === FRAME.backup) this.#onBackup(frame, pending);
      else if (header.kind === FRAME.watch) this.#onWatch(frame, pending, isHere ? shard : undefined);
      else if (header.kind === FRAME.cut) this.#onCut(frame, pending, isHere ? shard : undefined);
      else if (!isHere) this.#toOthers(frame, pending);
      else this.#dispatch(frame, pending, shard);
    } catch (error) {
      this.#parts.context.reject(pending, asEraftError(error));
    }
  }

  /** To a node that has the group. Whoever passes something on knows one that has it, or had it a moment ago: it is to look again. */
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
        this.#toLeader(frame, pending, shard, () => shard.loans.write(frame, pending));
        break;
      case FRAME.read:
        this.#onRead(frame, pending, shard);
        break;
      case FRAME.scan:
        this.#onScan(frame, pending, shard);
        break;
      case FRAME.status:
        this.#onStatus(pending);
        break;
      case FRAME.closeView:
        this.#onCloseView(frame, pending, shard);
        break;
      case FRAME.members:
        pending.isChange = decodeMembersRequest(frameBody(frame)).what !== 'list';
        this.#toLeader(frame, pending, shard, () => {
          if (!this.#parts.members.take(frameBody(frame), pending)) shard.waiting.take(frame, pending);
        });
        break;
      case FRAME.shards:
        pending.reply(encodeShardMap(this.#parts.host.atlas.map, pending.group, pending.request));
        break;
      case FRAME.placement:
        pending.isChange = decodePlacementRequest(frameBody(frame)).what !== 'shards';
        this.#toLeader(frame, pending, shard, () => this.#parts.placement.take(frameBody(frame), pending));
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

  // SAFETY: requests that were forwarded to a replica that no longer leads.
  // Claim:   none goes round in circles.
  // Why:     such a request is refused, as its sender may know no better than we do. Only a replica that has handed its leadership
  //          over in the term before this one passes it on, to who leads this term. So each further step is one of a later term.
  //          And what a node without a replica sends is passed on once more, by one that has a replica.
  // Checked: test/kv/hand-over.test.ts
  /** Here if we lead; to the leader if there is one that can be reached; else later, as while somebody takes over from us. */
  #toLeader(frame: Uint8Array, pending: Pending, { group, waiting, hints }: Shard, here: () => void): void {
    const { node } = group;
    const foreign = pending.isForeign;
    const waits = !foreign && !waiting.isEmpty; // behind those that came before
    if (waits || node.successor !== 0) waiting.take(frame, pending);
    else if (node.role === 'leader') here();
    else if (foreign && !this.#reachesHeir(group) && !isOfStranger(group, pending))
      this.#parts.context.notLeader(pending);
    else if (node.leader !== 0 && this.#parts.forwards.take(frame, pending, nodeOf(node.leader))) {
      if (!foreign) hints.tell(pending.from);
    } else waiting.take(frame, pending);
  }

  /** Has it handed over to one that it can reach? If not, the asker's other ways are better than waiting here. */
  #reachesHeir({ node }: Group<Pending>): boolean {
    return node.hasHandedOver && this.#parts.context.network.connected(nodeOf(node.leader || node.heir));
  }

  #onRead(frame: Uint8Array, pending: Pending, shard: Shard): void {
    const body = frameBody(frame);
    const head = decodeReadHead(body);
    shard.loans.watch(frame, pending);
    if (head.ofCut) throw new EraftError('ERAFT_SNAPSHOT_LOST', 'this node does not keep that moment: read again');
    if (head.linearizable) this.#toLeader(frame, pending, shard, () => shard.reads.takeRead(body, head, pending));
    else shard.reads.takeRead(body, head, pending);
  }

  /** A page of a pinned view needs no round: what it shows was settled when the view was opened, wherever that was. */
  #onScan(frame: Uint8Array, pending: Pending, shard: Shard): void {
    const body = frameBody(frame);
    const { linearizable, minRevision, snapshot } = decodeScanRequest(body);
    shard.loans.watch(frame, pending);
    const pinned = snapshot !== SNAPSHOT.none && snapshot !== SNAPSHOT.open;
    if (snapshot !== SNAPSHOT.none) this.#views.follow(pending, snapshot);
    if (linearizable && !pinned) {
      this.#toLeader(frame, pending, shard, () => shard.reads.takeScan(body, true, 0, pending, null));
      return;
    }
    let elsewhere: (() => boolean) | null = null;
    if (pinned && !pending.isForeign) {
      const copy = copyOf(frame, 0, frame.length);
      elsewhere = () => this.#scanElsewhere(copy, pending, shard);
    }
    shard.reads.takeScan(body, false, pinned ? -1 : minRevision, pending, elsewhere);
  }

  /** The view is not here: then the leader opened it, when the first page was forwarded. */
  #scanElsewhere(frame: Uint8Array, pending: Pending, { group: { node } }: Shard): boolean {
    if (node.role === 'leader' || node.leader === 0) return false;
    return this.#parts.forwards.take(frame, pending, nodeOf(node.leader));
  }

  #onCloseView(frame: Uint8Array, pending: Pending, shard: Shard): void {
    const view = decodeCloseView(frameBody(frame));
    this.#views.forget(view);
    if (pending.isForeign) this.#parts.context.machine.closeView(view);
    else this.#closeView(view, shard.group.id);
    pending.reply(frameOf(FRAME.viewClosed, pending.group, pending.request, 0, NOTHING));
  }

  /** Only a look is passed on: any other request would seem to be that of a node then. */
  #onCut(frame: Uint8Array, pending: Pending, shard: Shard | undefined): void {
    const request = decodeCutRequest(frameBody(frame));
    const take = (): void => this.#parts.cuts.take(request, pending);
    if (request.what !== 'look') take();
    else if (shard === undefined) this.#toOthers(frame, pending);
    else this.#toLeader(frame, pending, shard, take);
  }

  /** Any replica of the group serves it whose disk works. A cursor of another cluster may name one that nobody has. */
  #onWatch(frame: Uint8Array, pending: Pending, shard: Shard | undefined): void {
    const request = decodeChangeRequest(frameBody(frame), pending.group);
    const { cluster } = this.#parts.host.membership;
    if (cluster === '') throw new EraftError('ERAFT_UNAVAILABLE', 'the cluster has not formed yet');
    if (request.cluster !== '' && request.cluster !== cluster)
      throw new EraftError(
        'ERAFT_HISTORY_LOST',
        'the cursor is of another cluster, or from before a restore: watch anew',
      );
    if (shard === undefined) this.#toOthers(frame, pending);
    else if (shard.feed.isStuck) this.#toLeader(frame, pending, shard, () => shard.feed.take(request, pending));
    else shard.feed.take(request, pending);
  }

  /** To the node that makes the backup: clients change their connection meanwhile. */
  #onBackup(frame: Uint8Array, pending: Pending): void {
    const request = decodeBackupRequest(frameBody(frame));
    const { host, backups, forwards } = this.#parts;
    if (request.replica === host.membership.id || request.replica === 0) backups.take(request, pending);
    else if (pending.isForeign || !forwards.take(frame, pending, request.replica)) {
      throw new EraftError(
        'ERAFT_UNAVAILABLE',
        `replica ${request.replica}, which makes the backup, cannot be reached`,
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

  /** Time for others to answer, so that this replica can answer, too. */
  #halfOf(pending: Pending): number {
    return Math.max(1, (pending.deadline - this.#parts.context.clock.now()) / 2);
  }

  /** Here, and at the leader, which opened it if the first page was forwarded. */
  #closeView(view: number, group: number): void {
    const { context, shards } = this.#parts;
    context.machine.closeView(view);
    const { role = 'leader', leader = 0 } = shards.get(group)?.group.node ?? {};
    if (role === 'leader' || leader === 0) return;
    this.askPeer(encodeCloseView(view, group, 0), NOBODY, nodeOf(leader));
  }

  #onStatus(pending: Pending): void {
    const { group, request } = pending;
    const answer = (status: unknown): void => pending.reply(encodeStatusReply(JSON.stringify(status), group, request));
    if (pending.isForeign) answer(this.#parts.board.measured());
    else void this.#parts.board.cluster(this.#halfOf(pending)).then(answer);
  }
}

/** Was it passed on by a node that has no replica of the group, and cannot know who leads it? */
function isOfStranger({ conf }: Group<Pending>, { from }: Pending): boolean {
  return from instanceof PeerRequester && replicaAt(conf, from.reader.node) === 0;
}

const NOTHING = new Uint8Array(0);

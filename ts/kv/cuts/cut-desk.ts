// Handles cross-shard snapshot requests, and tracks the snapshots that clients hold. Clients take no part in the
// snapshot protocol itself, so a slow client cannot block writes.
import { EraftError } from '../../base/errors.js';
import { type CrossShardSnapshot, type HexKeyRange, type CrossShardSnapshotRequest, encodeCrossShardSnapshot, EMPTY_SNAPSHOT } from '../../proto/cut-frames.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { decodeReadSummary } from '../../proto/read-batch.js';
import { decodeScanRequest } from '../../proto/scan-frames.js';
import { malformed } from '../../proto/table.js';
import { asEraftError } from '../answer.js';
import type { KvContext } from '../context.js';
import type { LocalShards } from '../local-shards.js';
import type { Pending } from '../pending.js';
import type { Requester } from '../requester.js';
import type { Forwards } from '../routing/forwards.js';
import { PeerRequester } from '../routing/peer-requesters.js';
import { type AskPeer, Cutter } from './cutter.js';
import { Holds } from './holds.js';

/**
 * The idle timeout of a short-lived snapshot. It also applies to any snapshot before its first read, because the client
 * may have given up.
 */
const BRIEF_MS = 10_000;
const TICKETS_MAX = 4_096;

export interface CutDeskParts {
  readonly shards: LocalShards;
  readonly forwards: Forwards;
  readonly askPeer: AskPeer;
  readonly viewsMax: number;
  readonly viewIdleMs: number;
}

/** One client's reference to a cross-shard snapshot. */
interface Ticket {
  readonly from: Requester;
  readonly brief: boolean;
  /** The snapshot id. Zero while the snapshot is being created. */
  id: number;
  until: number;
}

export class CutDesk {
  readonly cutter: Cutter;
  readonly #holds: Holds;
  readonly #context: KvContext;
  readonly #parts: CutDeskParts;
  readonly #tickets = new Set<Ticket>();

  constructor(context: KvContext, parts: CutDeskParts) {
    this.#context = context;
    this.#parts = parts;
    this.#holds = new Holds(context, parts.shards.all);
    this.cutter = new Cutter(context, this.#holds, parts.askPeer);
  }

  /** @throws ERAFT_BAD_REQUEST */
  take(request: CrossShardSnapshotRequest, pending: Pending): void {
    const node = pending.from instanceof PeerRequester ? pending.from.reader.node : 0;
    if (node === 0 && !['open', 'look', 'close'].includes(request.type))
      throw malformed('a cross-shard snapshot step, which only nodes may send');
    this.#answer(request, pending, node)
      .then((cut) => pending.reply(encodeCrossShardSnapshot(cut, pending.group, pending.request)))
      .catch((error) => this.#context.reject(pending, asEraftError(error)));
  }

  /** @param node - The requesting node. Zero if the request comes from a client. */
  async #answer(request: CrossShardSnapshotRequest, pending: Pending, node: number): Promise<CrossShardSnapshot> {
    if (request.type === 'open') return await this.#open(request.ranges, request.isShortLived, pending);
    if (request.type === 'look') return { id: 0, shards: [await this.#holds.look(pending.group)] };
    if (request.type === 'close') {
      this.#end(this.#ticketsOf(pending.from, request.id).find(({ brief }) => brief === request.isShortLived));
      return EMPTY_SNAPSHOT;
    }
    return { ...EMPTY_SNAPSHOT, activeCoordinators: await this.#holds.step(request, node) };
  }

  async #open(ranges: readonly HexKeyRange[], brief: boolean, pending: Pending): Promise<CrossShardSnapshot> {
    if (ranges.length === 0) throw malformed('a cross-shard snapshot without key ranges');
    const ticket = { from: pending.from, brief, id: 0, until: 0 };
    this.#admit(ticket);
    const onShard = (group: number): void => {
      pending.waitsFor =
        group === 0
          ? 'timed out while pausing the shards for a cross-shard snapshot'
          : `shard ${group} is unavailable or is waiting for an unavailable shard. Run eraft status to find unreachable nodes`;
    };
    try {
      const cut = await this.cutter.take(ranges, () => !pending.abandoned(), onShard);
      ticket.id = cut.id;
      ticket.until = this.#context.clock.now() + BRIEF_MS;
      return cut;
    } finally {
      if (ticket.id === 0 || pending.abandoned()) this.#end(ticket);
    }
  }

  /**
   * A client may open a snapshot only while it holds fewer than remain free. Short-lived snapshots are counted
   * separately, so that scans cannot starve `getMany`.
   */
  #admit(ticket: Ticket): void {
    const { viewsMax } = this.#parts;
    const alike = [...this.#tickets].filter(({ brief }) => brief === ticket.brief);
    const taken = new Set(alike.map(({ id }) => id)).size;
    const mine = alike.filter(({ from }) => from === ticket.from).length;
    if (mine >= viewsMax - taken || this.#tickets.size >= TICKETS_MAX) {
      const why = `too many cross-shard snapshots: ${taken} are open, this client holds ${mine}, and the limit is ${viewsMax} (readSnapshotsMax)`;
      throw new EraftError('ERAFT_OVERLOADED', `${why}. Finish a snapshot scan first`);
    }
    this.#tickets.add(ticket);
  }

  /**
   * Handles a read or scan that names a cross-shard snapshot, and returns false for any other request. The request goes
   * to the node that pinned the read snapshot, even if the shard has moved since.
   *
   * @throws EraftError
   */
  read(frame: Uint8Array, pending: Pending): boolean {
    if (this.#tickets.size === 0 && this.#holds.isEmpty) return false;
    const { host, clock } = this.#context;
    const { forwards, shards, viewIdleMs } = this.#parts;
    const body = frameBody(frame);
    const head = pending.kind === FRAME.read ? decodeReadSummary(body) : null;
    if (head === null ? pending.kind !== FRAME.scan : !head.isFromCrossShardSnapshot) return false;
    const id = head?.minRevision ?? decodeScanRequest(body).snapshot;
    const node = this.cutter.nodeOf(id, pending.group) ?? (this.#holds.has(id) ? host.membership.id : 0);
    if (node === 0) return false;
    for (const ticket of this.#ticketsOf(pending.from, id))
      ticket.until = clock.now() + (ticket.brief ? BRIEF_MS : viewIdleMs);
    if (node !== host.membership.id) {
      if (!pending.isForeign && forwards.take(frame, pending, node)) return true;
      throw new EraftError(
        'ERAFT_SNAPSHOT_LOST',
        `node ${node}, which holds part of this cross-shard snapshot, is unreachable. Start the read again`,
      );
    }
    // The storage engine finds the read snapshot by key, so any group can serve the read. Use the meta group, which
    // every node has.
    if (head === null) shards.first.reads.takeScan(body, false, -1, pending, null);
    else shards.first.reads.takeRead(body, { ...head, minRevision: -1 }, pending);
    return true;
  }

  /** Called in each turn. Returns whether it requested an apply. */
  afterApply(): boolean {
    return this.#holds.afterApply();
  }

  tick(now: number): void {
    for (const ticket of this.#tickets)
      if (ticket.id !== 0 && (!ticket.from.alive || now > ticket.until)) this.#end(ticket);
    this.cutter.tick(now);
    this.#holds.tick(now);
  }

  close(error: EraftError): void {
    this.cutter.close(error);
    this.#holds.close(error);
  }

  #ticketsOf(from: Requester, id: number): Ticket[] {
    return id === 0 ? [] : [...this.#tickets].filter((ticket) => ticket.id === id && ticket.from === from);
  }

  #end(ticket: Ticket | undefined): void {
    if (ticket !== undefined && this.#tickets.delete(ticket)) this.cutter.release(ticket.id);
  }
}

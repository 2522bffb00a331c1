import { decodeCloseReadSnapshot, encodeCloseReadSnapshot } from '../../proto/control-frames.js';
import { FRAME, frameBody, encodeFrame } from '../../proto/frame.js';
import { nodeOf } from '../../proto/replica-ids.js';
import { decodeScanRequest, SNAPSHOT } from '../../proto/scan-frames.js';
import { copySlice } from '../../proto/table.js';
import type { KvContext } from '../context.js';
import type { Pending } from '../pending.js';
import type { Forwards } from '../routing/forwards.js';
import type { ToLeader } from '../routing/to-leader.js';
import type { Shard } from '../shard.js';
import { Views } from './views.js';

const NOTHING = new Uint8Array(0);

export interface ScanDeskParts {
  readonly context: KvContext;
  /** The local shards, by group id. */
  readonly shards: ReadonlyMap<number, Shard>;
  readonly forwards: Forwards;
  readonly viewsMax: number;
  readonly viewIdleMs: number;
}

/** Routes each page of a scan to the node that holds its read snapshot: this node or the leader. */
export class ScanDesk {
  readonly views: Views;
  readonly #parts: ScanDeskParts;
  readonly #toLeader: ToLeader;
  readonly #tell: (frame: Uint8Array, node: number) => void;

  /** @param notifyPeer - Sends a frame to a peer, and ignores the response. */
  constructor(parts: ScanDeskParts, toLeader: ToLeader, tell: (frame: Uint8Array, node: number) => void) {
    this.#parts = parts;
    this.#toLeader = toLeader;
    this.#tell = tell;
    const { viewsMax, viewIdleMs, context } = parts;
    this.views = new Views(viewsMax, viewIdleMs, context.clock, (view, group) => this.#close(view, group));
  }

  /**
   * Handles a scan request. A page of an open read snapshot needs no ReadIndex round, because its contents were fixed
   * when the snapshot was opened.
   */
  take(frame: Uint8Array, pending: Pending, shard: Shard): void {
    const body = frameBody(frame);
    const { linearizable, minRevision, snapshot } = decodeScanRequest(body);
    shard.loans.watch(frame, pending);
    const pinned = snapshot !== SNAPSHOT.none && snapshot !== SNAPSHOT.open;
    if (snapshot !== SNAPSHOT.none) this.views.follow(pending, snapshot);
    if (linearizable && !pinned) {
      this.#toLeader.pass(frame, pending, shard, () => shard.reads.takeScan(body, true, 0, pending, null));
      return;
    }
    let elsewhere: (() => boolean) | null = null;
    if (pinned && !pending.isForeign) {
      const copy = copySlice(frame, 0, frame.length);
      elsewhere = () => this.#scanElsewhere(copy, pending, shard);
    }
    shard.reads.takeScan(body, false, pinned ? -1 : minRevision, pending, elsewhere);
  }

  closeView(frame: Uint8Array, pending: Pending, shard: Shard): void {
    const view = decodeCloseReadSnapshot(frameBody(frame));
    this.views.forget(view);
    if (pending.isForeign) this.#parts.context.machine.closeReadSnapshot(view);
    else this.#close(view, shard.group.id);
    pending.reply(encodeFrame(FRAME.readSnapshotClosed, pending.group, pending.request, 0, NOTHING));
  }

  /** Handles a read snapshot that is not on this node. The leader opened it if the first page was forwarded. */
  #scanElsewhere(frame: Uint8Array, pending: Pending, { group: { raft } }: Shard): boolean {
    if (raft.role === 'leader' || raft.leader === 0) return false;
    return this.#parts.forwards.take(frame, pending, nodeOf(raft.leader));
  }

  /** Closes a read snapshot locally, and also on the leader, which opened it if the first page was forwarded. */
  #close(view: number, group: number): void {
    const { context, shards } = this.#parts;
    context.machine.closeReadSnapshot(view);
    const { role = 'leader', leader = 0 } = shards.get(group)?.group.raft ?? {};
    if (role !== 'leader' && leader !== 0) this.#tell(encodeCloseReadSnapshot(view, group, 0), nodeOf(leader));
  }
}

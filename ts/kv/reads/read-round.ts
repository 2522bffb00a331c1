import type { EndRead } from '../../base/fan-out-pacer.js';
import type { Holder } from '../../base/pool.js';
import { type BufferPool, Slab } from '../../multiraft/log/staging.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import { putU32, u32At } from '../../proto/integers.js';
import { BATCH_HEADER_BYTES } from '../../storage/index.js';
import type { PendingRequest } from '../pending-request.js';
import { type PlainRead, paddedReadBytes } from './plain-reads.js';

/** The position of the tag in the header of a read or its result; see `ReadRound.slab`. */
export const BATCH_TAG_OFFSET = 4;
/** The `term` of a round that does not depend on leadership. */
export const NO_TERM = 0;

/** A request for a page of keys, or a watch's request for a page of recent changes. `body` is the encoded request. */
export interface PendingScan {
  readonly pending: PendingRequest;
  readonly body: Uint8Array;
  /**
   * For a scan that continues from a pinned RocksDB snapshot: called if this node does not have that snapshot. Returns
   * true if it has handled the request; otherwise the client receives the error.
   */
  readonly onSnapshotMissing: (() => boolean) | null;
  /** Called when the scan has been read, has failed, or has to wait for its client. */
  readonly onEnded?: EndRead;
}

/** A plain read on the node's own thread, with what it needs to be charged to a pool, and to become a request. */
export interface QueuedPlainRead extends PlainRead, Holder {
  readonly group: number;
  /** See `PendingRequest` for this field and the next. */
  readonly deadline: number;
  readonly mustNotForward: boolean;
}

/**
 * The reads of one group that share a ReadIndex request, in arrival order. A round with `NO_TERM` instead holds stale
 * reads and reads under a lease, which are served from local state on any replica.
 */
export class ReadRound {
  readonly replica: ReplicaHandle;
  /**
   * A pooled buffer with the point reads in the storage engine's format: a sequence of { length u32, tag u32, body,
   * padding to 8 bytes }. The body is one client request, an encoded `ReadBatch` of keys. The tag identifies the
   * callback that receives the result.
   */
  readonly slab: Slab;
  readonly reads: PendingRequest[] = [];
  readonly scans: PendingScan[] = [];
  /** `ReadQueue` serves these, or turns them into `reads`, before it passes the round to the executor. */
  plainReads: QueuedPlainRead[] = [];
  /** `KeyExpiry.dueCutoff` when the round started, for its plain reads. */
  dueCutoff: number | undefined;
  /** Each is called once: with the read index when it is applied, or with undefined if the round fails. */
  readonly barriers: ((index: number | undefined) => void)[] = [];
  /** The Raft term in which this replica must still be the leader, or `NO_TERM`. */
  term: number;
  /** The log index that must be applied before the reads run. */
  readIndex = 0;
  /** The number of keys in the linearizable point reads, for the metrics. */
  keyCount = 0;
  /** True once the round has been searched for reads that need not wait for `readIndex`. */
  isExamined = false;
  /** The slab offset of the first read that has not been served yet. */
  nextOffset = 0;
  /** The index of that read in `reads`. */
  nextRead = 0;

  constructor(replica: ReplicaHandle, buffers: BufferPool, term: number) {
    this.replica = replica;
    this.slab = new Slab(buffers);
    this.term = term;
  }

  /** True if the replica has stopped, or has lost its state or the leadership on which the round relies. */
  get isInvalid(): boolean {
    const { role, term, isStopped, damage } = this.replica;
    return (
      isStopped ||
      damage.state.kind === 'missing' ||
      (this.term !== NO_TERM && (role !== 'leader' || term !== this.term))
    );
  }

  get hasRequests(): boolean {
    return this.reads.length + this.scans.length + this.barriers.length > 0;
  }

  endBarriers(index: number | undefined): void {
    if (this.barriers.length > 0) for (const end of this.barriers.splice(0)) end(index);
  }

  addRead(body: Uint8Array, tag: number, pending: PendingRequest): void {
    const offset = this.slab.allocate(paddedReadBytes(body.length));
    const { bytes } = this.slab;
    putU32(bytes, offset, body.length);
    putU32(bytes, offset + BATCH_TAG_OFFSET, tag);
    bytes.set(body, offset + BATCH_HEADER_BYTES);
    this.reads.push(pending);
  }

  /** Calls `callback` for every read that has not been served yet. */
  forEachUnserved(callback: (pending: PendingRequest, tag: number, body: Uint8Array) => void): void {
    const { bytes } = this.slab;
    let offset = this.nextOffset;
    for (const pending of this.reads.slice(this.nextRead)) {
      const length = u32At(bytes, offset);
      const start = offset + BATCH_HEADER_BYTES;
      callback(pending, u32At(bytes, offset + BATCH_TAG_OFFSET), bytes.subarray(start, start + length));
      offset += paddedReadBytes(length);
    }
  }
}

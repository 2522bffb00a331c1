import type { RaftDriver } from '../../host/group.js';
import { type BufferPool, Slab } from '../../host/log/stage.js';
import { putU32, u32At } from '../../proto/integers.js';
import type { Pending } from '../pending.js';

/** The size of the prefix of each read in the slab: a u32 length and a u32 tag. */
export const READ_PREFIX_BYTES = 8;

/** A request for a page of keys, or for a page of the change log. */
export interface Scan {
  readonly pending: Pending;
  readonly body: Uint8Array;
  /** Called if the scan's read snapshot is not on this node. Returns true if it has handled the request. */
  readonly onViewLost: (() => boolean) | null;
}

/**
 * The reads of one group that share a ReadIndex request, in arrival order. A round with `term` zero holds stale reads,
 * which do not depend on leadership.
 */
export class Round {
  readonly group: RaftDriver<Pending>;
  /** The reads in the storage engine's format: a sequence of { length u32, tag u32, ReadBatch, padding to 8 bytes }. */
  readonly slab: Slab;
  readonly reads: Pending[] = [];
  readonly scans: Scan[] = [];
  term: number;
  /** The log index that must be applied before the reads run. */
  index = 0;
  /** The slab offset of the first unserved read. `nextRead` is its position in `reads`. */
  at = 0;
  next = 0;

  constructor(group: RaftDriver<Pending>, buffers: BufferPool, term: number) {
    this.group = group;
    this.slab = new Slab(buffers);
    this.term = term;
  }

  /** True if the replica has stopped, or has lost the leadership on which the round relies. */
  get isLost(): boolean {
    const { raft, isStopped } = this.group;
    return isStopped || (this.term !== 0 && (raft.role !== 'leader' || raft.term !== this.term));
  }

  put(body: Uint8Array, tag: number, pending: Pending): void {
    const at = this.slab.allocate(readBytes(body.length));
    const { bytes } = this.slab;
    putU32(bytes, at, body.length);
    putU32(bytes, at + 4, tag);
    bytes.set(body, at + READ_PREFIX_BYTES);
    this.reads.push(pending);
  }

  /** Calls `callback` for every read that has not been served yet. */
  forEachLeft(each: (pending: Pending, tag: number) => void): void {
    const { bytes } = this.slab;
    let at = this.at;
    for (const pending of this.reads.slice(this.next)) {
      each(pending, u32At(bytes, at + 4));
      at += readBytes(u32At(bytes, at));
    }
  }
}

/** Returns the space that a read with a body of `bodyBytes` occupies in a slab. */
export function readBytes(bodyBytes: number): number {
  return READ_PREFIX_BYTES + Math.ceil(bodyBytes / 8) * 8;
}

// The client's handle on a cross-shard snapshot. The connected node creates the snapshot and keeps it for this
// connection.

import type { Bytes } from '../../base/bytes.js';
import { compareBytes } from '../../base/bytes.js';
import {
  byFirst,
  type Cut,
  type CutRange,
  decodeCut,
  encodeCutRequest,
  hexOf,
  keysOf,
  shardWith,
} from '../../proto/cut-frames.js';
import { DEFAULT_GROUP, FRAME } from '../../proto/frame.js';
import { type Channel, deafTo } from '../channel.js';
import type { Range } from '../range.js';
import type { Shard } from '../shards.js';
import type { SingleRequests } from '../single-request.js';

export interface CutOptions {
  /** The key ranges to include. They must not overlap. */
  readonly ranges: readonly Range[];
  /** True for a short-lived snapshot that serves one round of point reads. */
  readonly brief: boolean;
  readonly deadline: number;
  readonly signal: AbortSignal | undefined;
}

export class OpenCut {
  readonly id: number;
  /** The channel generation in which the snapshot was opened. The snapshot is lost if it changes. */
  readonly generation: number;
  readonly #channel: Channel;
  readonly #shards: readonly (CutRange & { readonly shard: Shard })[];
  readonly #brief: boolean;
  readonly #leave: () => void;

  private constructor(channel: Channel, { id, shards }: Cut, brief: boolean) {
    this.#brief = brief;
    this.id = id;
    this.generation = channel.generation;
    this.#channel = channel;
    // A `neighbour` of 0 disables the stale-route check: the snapshot keeps its ranges even if a shard splits.
    this.#shards = shards.map((each) => ({ ...each, shard: { ...keysOf(each), group: each.group, neighbour: 0 } }));
    this.#leave = channel.stay();
  }

  /** Opens a snapshot, which the caller must close. Rejects with the same errors as a read. */
  static async open(channel: Channel, singles: SingleRequests, o: CutOptions): Promise<OpenCut> {
    const ranges = o.ranges.map(({ first, end }) => ({ first: hexOf(first), end: hexOf(end) })).sort(byFirst);
    return await singles.ask({
      frame: encodeCutRequest({ what: 'open', ranges, brief: o.brief }),
      kind: FRAME.cut,
      answerKind: FRAME.cutReply,
      what: 'the request for a cross-shard snapshot',
      deadline: o.deadline,
      signal: o.signal,
      generation: undefined,
      decode: (body) => new OpenCut(channel, decodeCut(body), o.brief),
      discard: (cut) => cut.close(),
    });
  }

  /**
   * Returns the shard that contained `key` when the snapshot was taken, or undefined if the snapshot does not cover the
   * key.
   */
  of(key: Bytes): Shard | undefined {
    return shardWith(this.#shards, hexOf(key))?.shard;
  }

  /**
   * Returns the snapshot's shard in which a scan of the range starts: its lowest shard, or its highest if `reverse` is
   * set.
   */
  edgeOf({ first, end }: Range, reverse: boolean): Shard | undefined {
    if (!reverse) return this.of(first);
    return this.#shards.findLast(({ shard }) => end.length === 0 || compareBytes(shard.first, end) < 0)?.shard;
  }

  /** Releases the snapshot. If the request is lost, the node releases it after a timeout. */
  close(): void {
    const channel = this.#channel;
    if (channel.isUp && channel.generation === this.generation)
      channel.send(
        encodeCutRequest({ what: 'close', id: this.id, brief: this.#brief }),
        FRAME.cut,
        DEFAULT_GROUP,
        1,
        deafTo(FRAME.cutReply),
      );
    this.#leave();
  }
}

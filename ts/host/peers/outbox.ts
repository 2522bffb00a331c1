import { LIMITS } from '../../base/limits.js';
import {
  encodeRaftFrame,
  type OutgoingMessage,
  PEER_PREFIX_BYTES,
  RAFT_MESSAGE_BYTES,
} from '../../proto/peer-frames.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { Append, Message, ReplicaId } from '../../raft/messages.js';
import type { LogStore } from '../../storage/index.js';
import type { Network } from '../../transport/network.js';
import type { Tags } from '../tags.js';

const ARENA_BYTES = 1024 * 1024;
// Records read from disk for a lagging follower are copied into pooled buffers. Allocating new ones would trigger
// several garbage collections per second, and delay clients. A larger append gets its own buffer.
const POOLED_BYTES = 256 * 1024;
const POOLED_MAX = 8;
const HEAD_ROOM_BYTES = PEER_PREFIX_BYTES + 64;

/** The replica whose messages the outbox sends. */
export interface AppendSource {
  /** The group id. */
  readonly id: number;
  /** Returns whether an append that waited for a disk read is still valid in the current term and log epoch. */
  mayStillSend(append: Append, epoch: number): boolean;
  /** Returns whether the follower has already acknowledged all entries of the append. */
  isHeld(append: Append): boolean;
  readonly epoch: number;
  /** Called when an append to replica `to` was dropped before it was sent. */
  onLost(to: ReplicaId): void;
}

/** An append that waits until an earlier one has been read from disk. */
interface Waiting {
  readonly append: Append;
  readonly epoch: number;
}

/** The outgoing messages for one node. */
interface Lane {
  messages: OutgoingMessage[];
  tail: Uint8Array[];
  tailBytes: number;
  /** The pooled buffers that `tail` refers to. */
  pooled: Uint8Array[];
  /** The groups with appends in `messages`, and the recipient of each. */
  readonly sources: Map<AppendSource, ReplicaId>;
  /** The groups with a disk read in progress, and the appends that wait for each read. */
  readonly waiting: Map<AppendSource, Waiting[]>;
}

/**
 * Combines the messages of all groups in a turn into one frame per node.
 *
 * The records of an append come from the WAL's in-memory tail or, for a lagging follower, from disk. During a disk
 * read, the group's later appends to that follower wait, because it would reject them out of order. Heartbeats and the
 * messages of other groups never wait for the disk.
 */
export class Outbox {
  readonly #network: Network;
  readonly #log: LogStore;
  readonly #tags: Tags;
  /** Keyed by node id. */
  readonly #lanes = new Map<number, Lane>();
  readonly #busy = new Set<number>();
  #arena: Uint8Array<ArrayBuffer> = new Uint8Array(ARENA_BYTES);
  #used = 0;
  readonly #pool: Uint8Array[] = [];
  #last: { group: number; from: number; to: number; bytes: Uint8Array } | null = null;

  constructor(network: Network, log: LogStore, tags: Tags) {
    this.#network = network;
    this.#log = log;
    this.#tags = tags;
  }

  add(source: AppendSource, messages: readonly Message[]): void {
    for (const message of messages) {
      const lane = this.#lane(nodeOf(message.to));
      const isBare = message.type !== 'append' || message.last === message.index;
      const waiting = isBare || lane.waiting.size === 0 ? undefined : lane.waiting.get(source);
      if (isBare) this.#put(lane, source.id, message, null);
      else if (waiting !== undefined) waiting.push({ append: message, epoch: source.epoch });
      else this.#append(lane, source, message);
    }
  }

  /** Passes each peer's frame to the network. Returns whether there was anything to send. */
  flush(): boolean {
    this.#last = null;
    if (this.#busy.size === 0) return false;
    for (const id of this.#busy) this.#send(id, this.#lane(id));
    this.#busy.clear();
    return true;
  }

  #lane(node: number): Lane {
    let lane = this.#lanes.get(node);
    if (lane === undefined) {
      lane = { messages: [], tail: [], tailBytes: 0, pooled: [], sources: new Map(), waiting: new Map() };
      this.#lanes.set(node, lane);
    }
    return lane;
  }

  #append(lane: Lane, source: AppendSource, append: Append): void {
    const bytes = this.#fromMemory(source.id, append.index + 1, append.last);
    if (bytes === null) this.#fetch(lane, source, append);
    else this.#put(lane, source.id, append, bytes, source);
  }

  /** @param pooled - The pooled buffer that contains `bytes`, if any. */
  #put(
    lane: Lane,
    group: number,
    message: Message,
    bytes: Uint8Array | null,
    source?: AppendSource,
    pooled: Uint8Array | null = null,
  ): void {
    const recordBytes = bytes?.length ?? 0;
    const head = HEAD_ROOM_BYTES + (lane.messages.length + 1) * RAFT_MESSAGE_BYTES;
    if (head + lane.tailBytes + recordBytes > LIMITS.peerFrameBytesMax) this.#send(nodeOf(message.to), lane);
    lane.messages.push({ group, message, recordBytes });
    if (bytes !== null) lane.tail.push(bytes);
    if (pooled !== null) lane.pooled.push(pooled);
    lane.tailBytes += recordBytes;
    if (source !== undefined) lane.sources.set(source, message.to);
    this.#busy.add(nodeOf(message.to));
  }

  #send(node: number, lane: Lane): void {
    if (lane.messages.length === 0) return;
    const { pooled } = lane;
    const gone = pooled.length === 0 ? undefined : () => this.#giveBack(pooled);
    const sent = this.#network.send(node, encodeRaftFrame(lane.messages), lane.tail, gone);
    if (!sent) {
      gone?.();
      for (const [source, to] of lane.sources) source.onLost(to);
    }
    lane.pooled = [];
    lane.messages = [];
    lane.tail = [];
    lane.tailBytes = 0;
    lane.sources.clear();
  }

  /**
   * Returns the records `[from, to]`, or null if they are no longer in memory. The returned bytes are never
   * overwritten, so followers that receive the same records share them.
   */
  #fromMemory(group: number, from: number, to: number): Uint8Array | null {
    const last = this.#last;
    if (last !== null && last.group === group && last.from === from && last.to === to) return last.bytes;
    for (;;) {
      const count = this.#log.readTail(group, from, to, LIMITS.peerFrameBytesMax, this.#arena, this.#used);
      if (count === 0) return null;
      if (count > 0) {
        const bytes = this.#arena.subarray(this.#used, this.#used + count);
        this.#used += count;
        this.#last = { group, from, to, bytes };
        return bytes;
      }
      this.#arena = new Uint8Array(Math.max(ARENA_BYTES, -count));
      this.#used = 0;
    }
  }

  #giveBack(buffers: readonly Uint8Array[]): void {
    for (const buffer of buffers) if (this.#pool.length < POOLED_MAX) this.#pool.push(buffer);
  }

  // SAFETY: an append's records are read from disk after the Raft core has created the message.
  // Claim:   the append carries exactly the entries that its leader had at [index + 1, last] in that term.
  // Why:     the storage engine returns only whole records with valid checksums, and the follower checks their indexes
  //          and terms. During the read, the replica may lose leadership, have its log overwritten and be elected
  //          again. The append is therefore dropped unless role, term and log epoch are unchanged.
  // Assumes: Raft retransmits dropped appends (`onSendFailed` makes the leader probe).
  // Tested:  test/host/outbox.test.ts, test/kv/faults.test.ts
  #fetch(lane: Lane, source: AppendSource, append: Append): void {
    const behind = lane.waiting.get(source) ?? [];
    lane.waiting.set(source, behind);
    const epoch = source.epoch;
    const tag = this.#tags.take((status, slab, start, end) => {
      lane.waiting.delete(source);
      if (status !== 0 || !source.mayStillSend(append, epoch)) {
        source.onLost(append.to);
        return;
      }
      if (!source.isHeld(append)) this.#putCopy(lane, source, append, slab.subarray(start, end));
      for (const next of behind) {
        // Skip stale and acknowledged appends. Re-reading duplicates at disk speed could starve the follower of new
        // entries.
        if (!source.mayStillSend(next.append, next.epoch) || source.isHeld(next.append)) continue;
        const waiting = lane.waiting.get(source);
        if (waiting === undefined) this.#append(lane, source, next.append);
        else waiting.push(next);
      }
    });
    this.#log.fetch(source.id, append.index + 1, append.last, LIMITS.peerFrameBytesMax, tag);
  }

  #putCopy(lane: Lane, source: AppendSource, append: Append, lent: Uint8Array): void {
    const buffer = lent.length > POOLED_BYTES ? null : (this.#pool.pop() ?? new Uint8Array(POOLED_BYTES));
    buffer?.set(lent);
    const bytes = buffer === null ? lent.slice() : buffer.subarray(0, lent.length);
    this.#put(lane, source.id, append, bytes, source, buffer);
  }
}

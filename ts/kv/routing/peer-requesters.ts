// The receiving side of forwards.ts: requesters that represent the requests which a peer has forwarded to this node.
import { MiB } from '../../base/limits.js';
import { type Room, SMALL_ANSWER_BYTES } from '../../base/room.js';
import { encodeForward, PEER_FRAME } from '../../proto/peer-frames.js';
import { copySlice } from '../../proto/table.js';
import type { KvContext } from '../context.js';
import type { Reader, Requester } from '../requester.js';

/**
 * Above this many queued bytes, only small responses are sent to a peer, because Raft messages share the same queue.
 */
const UNSENT_BYTES_MAX = 4 * MiB;

export class PeerRequesters {
  readonly #context: KvContext;
  readonly #onRoom: () => void;
  readonly #readers = new Map<number, PeerReader>();

  /** @param onCapacity - Called when a large response has been sent, which frees send capacity. */
  constructor(context: KvContext, onRoom: () => void) {
    this.#context = context;
    this.#onRoom = onRoom;
  }

  /** @param forwardId - The id that `node` assigned to the forwarded request. */
  requester(node: number, request: number): Requester {
    const reader = this.#readers.get(node) ?? new PeerReader(this.#context, node, this.#onRoom);
    this.#readers.set(node, reader);
    return new PeerRequester(reader, request);
  }
}

/** The sink for all requests that one peer has forwarded. Their responses share one connection. */
class PeerReader implements Reader {
  readonly node: number;
  readonly #context: KvContext;
  readonly #onRoom: () => void;

  constructor(context: KvContext, node: number, onRoom: () => void) {
    this.#context = context;
    this.node = node;
    this.#onRoom = onRoom;
  }

  get alive(): boolean {
    return this.#context.network.connected(this.node);
  }

  get room(): Room {
    return this.#context.network.queuedBytes(this.node) < UNSENT_BYTES_MAX ? 'any' : 'small';
  }

  answer(request: number, frame: Uint8Array): void {
    const { network, host } = this.#context;
    const copy = copySlice(frame, 0, frame.length);
    const head = encodeForward(PEER_FRAME.forwardReply, { request, deadlineMs: 0 }, copy);
    network.send(this.node, head, [copy], frame.length > SMALL_ANSWER_BYTES ? this.#onRoom : undefined);
    host.requestNetworkFlush();
  }
}

/** The requester of one forwarded request. */
export class PeerRequester implements Requester {
  readonly reader: PeerReader;
  readonly #request: number;

  constructor(reader: PeerReader, request: number) {
    this.reader = reader;
    this.#request = request;
  }

  get alive(): boolean {
    return this.reader.alive;
  }

  reply(frame: Uint8Array): void {
    this.reader.answer(this.#request, frame);
  }
}

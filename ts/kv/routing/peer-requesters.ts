// The receiving side of forwarder.ts. Each request that a peer has forwarded to this node gets a `Requester`, which
// sends the response back to that peer.
import { MiB } from '../../base/limits.js';
import { type SendCapacity, SMALL_RESPONSE_BYTES } from '../../base/send-capacity.js';
import { encodeForward, PEER_FRAME } from '../../proto/peer-frames.js';
import { copySlice } from '../../proto/table-reader.js';
import type { KvContext } from '../context.js';
import type { Requester, ResponseSink } from '../requester.js';

/**
 * Above this many queued bytes, the sink reports capacity for small responses only, because Raft messages share the
 * peer's send queue.
 */
const UNSENT_BYTES_MAX = 4 * MiB;

export class PeerRequesters {
  readonly #context: KvContext;
  readonly #onCapacity: () => void;
  readonly #sinks = new Map<number, PeerSink>();

  /**
   * @param onCapacity - Called when a large response has left the send queue, so that there may be room for another.
   */
  constructor(context: KvContext, onCapacity: () => void) {
    this.#context = context;
    this.#onCapacity = onCapacity;
  }

  /** @param forwardId - The id that `node` assigned to the forwarded request. */
  create(node: number, forwardId: number): Requester {
    const sink = this.#sinks.get(node) ?? new PeerSink(this.#context, node, this.#onCapacity);
    this.#sinks.set(node, sink);
    return new PeerRequester(sink, forwardId);
  }

  /** Drops the peer's sink, and with it the state that other components keep per connection. */
  onDisconnected(node: number): void {
    this.#sinks.delete(node);
  }
}

/** The destination of all responses to one forwarding peer. They share one connection, and so its backpressure. */
class PeerSink implements ResponseSink {
  readonly node: number;
  readonly #context: KvContext;
  readonly #onCapacity: () => void;

  constructor(context: KvContext, node: number, onCapacity: () => void) {
    this.#context = context;
    this.node = node;
    this.#onCapacity = onCapacity;
  }

  get alive(): boolean {
    return this.#context.network.connected(this.node);
  }

  get sendCapacity(): SendCapacity {
    return this.#context.network.queuedBytes(this.node) < UNSENT_BYTES_MAX ? 'any' : 'small';
  }

  sendResponse(forwardId: number, frame: Uint8Array): void {
    const { network, multiRaft } = this.#context;
    const copy = copySlice(frame, 0, frame.length);
    // The header format is shared with requests. A response has no deadline.
    const head = encodeForward(PEER_FRAME.forwardReply, { requestId: forwardId, deadlineMs: 0 }, copy);
    // The last argument is a callback for when the frame has left the send queue.
    network.send(this.node, head, [copy], frame.length > SMALL_RESPONSE_BYTES ? this.#onCapacity : undefined);
    multiRaft.requestNetworkFlush();
  }
}

/** The requester of one forwarded request. */
export class PeerRequester implements Requester {
  readonly sink: PeerSink;
  readonly forwardId: number;

  constructor(sink: PeerSink, forwardId: number) {
    this.sink = sink;
    this.forwardId = forwardId;
  }

  get alive(): boolean {
    return this.sink.alive;
  }

  reply(frame: Uint8Array): void {
    this.sink.sendResponse(this.forwardId, frame);
  }
}

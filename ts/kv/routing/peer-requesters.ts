// The receiving side of forwarder.ts. Each request that a peer has forwarded to this node gets a `Requester`, which
// sends the response back to that peer.
import { EraftError } from '../../base/errors.js';
import { MiB } from '../../base/limits.js';
import { type SendCapacity, SMALL_RESPONSE_BYTES } from '../../base/send-capacity.js';
import type { TurnRequests } from '../../multiraft/cluster-view.js';
import { encodeError } from '../../proto/connection-frames.js';
import { copyFrame, FRAME, readFrameHeader } from '../../proto/frame.js';
import { encodeForward, PEER_FRAME } from '../../proto/peer-frames.js';
import type { Network } from '../../transport/network.js';
import type { Requester, ResponseSink } from '../requester.js';

/**
 * Above this many queued bytes, the sink reports capacity for small responses only, because Raft messages share the
 * peer's send queue.
 */
const UNSENT_BYTES_MAX = 4 * MiB;
/**
 * Writes do not wait for `sendCapacity`, so this limits the size of their responses that wait for the send queue.
 */
const WAITING_BYTES_MAX = 64 * MiB;
/** The responses to the requests that wait for `sendCapacity`. */
const READ_RESPONSES: ReadonlySet<number | undefined> = new Set([FRAME.readReply, FRAME.scanPage, FRAME.changes]);

interface PeerRequestersDeps {
  readonly turns: TurnRequests;
  readonly network: Network;
  /** Called when a large response has left the send queue, so that there may be room for another. */
  readonly onCapacity: () => void;
}

export class PeerRequesters {
  readonly #deps: PeerRequestersDeps;
  readonly #sinks = new Map<number, PeerSink>();

  constructor(deps: PeerRequestersDeps) {
    this.#deps = deps;
  }

  /** @param forwardId - The id that `node` assigned to the forwarded request. */
  create(node: number, forwardId: number, user?: string): Requester {
    const sink = this.#sinks.get(node) ?? new PeerSink(this.#deps, node);
    this.#sinks.set(node, sink);
    return new PeerRequester(sink, forwardId, user);
  }

  /** Drops the peer's sink, and with it the state that other components keep per connection. */
  onDisconnected(node: number): void {
    this.#sinks.delete(node);
  }
}

/** The destination of all responses to one forwarding peer. They share one connection, and so its backpressure. */
class PeerSink implements ResponseSink {
  readonly node: number;
  readonly #deps: PeerRequestersDeps;
  /**
   * Reads that started together can finish with more than the send queue holds, which would drop them and Raft
   * messages. Their responses wait here. No further large read starts meanwhile, so `ReadExecutor` bounds their number.
   */
  readonly #waiting: { readonly head: Uint8Array; readonly copy: Uint8Array }[] = [];
  /** The size of the large responses in the send queue. */
  #queuedBytes = 0;

  constructor(deps: PeerRequestersDeps, node: number) {
    this.#deps = deps;
    this.node = node;
  }

  get alive(): boolean {
    return this.#deps.network.connected(this.node);
  }

  get sendCapacity(): SendCapacity {
    return this.#waiting.length === 0 && this.#deps.network.queuedBytes(this.node) < UNSENT_BYTES_MAX ? 'any' : 'small';
  }

  sendResponse(forwardId: number, frame: Uint8Array): void {
    const { network, turns } = this.#deps;
    const isLarge = frame.length > SMALL_RESPONSE_BYTES;
    const isWriteReply = frame[0] === FRAME.writeReply;
    if (isLarge && isWriteReply && this.#waitingBytes >= WAITING_BYTES_MAX) {
      // Sending the response at once could displace Raft messages, so it is dropped, and the client resends the write.
      // A Redis write then gets its stored reply. Other results of this size are not stored, so their outcome stays
      // unknown to the client.
      const error = new EraftError('ERAFT_OUTCOME_UNKNOWN', 'the leader is busy with other large results');
      const { group, request } = readFrameHeader(frame);
      this.sendResponse(forwardId, encodeError(error, group, request));
      return;
    }
    const copy = copyFrame(frame);
    // The header format is shared with requests. A response has no deadline.
    const head = encodeForward(PEER_FRAME.forwardReply, { requestId: forwardId }, copy);
    if (isLarge && (isWriteReply || READ_RESPONSES.has(frame[0]))) this.#waiting.push({ head, copy });
    else network.send(this.node, head, [copy], isLarge ? this.#deps.onCapacity : undefined);
    this.#sendWaiting();
    turns.requestNetworkFlush();
  }

  get #waitingBytes(): number {
    return this.#waiting.reduce((sum, { copy }) => sum + copy.length, 0);
  }

  #sendWaiting(): void {
    const { network, turns, onCapacity } = this.#deps;
    for (let next = this.#waiting[0]; next !== undefined; next = this.#waiting[0]) {
      const bytes = next.copy.length;
      if (this.#queuedBytes > 0 && this.#queuedBytes + bytes > UNSENT_BYTES_MAX) return;
      this.#waiting.shift();
      const onWritten = (): void => {
        this.#queuedBytes -= bytes;
        this.#sendWaiting();
        onCapacity();
      };
      this.#queuedBytes += bytes;
      if (!network.send(this.node, next.head, [next.copy], onWritten)) this.#queuedBytes -= bytes;
      turns.requestNetworkFlush();
    }
  }
}

/** The requester of one forwarded request. */
export class PeerRequester implements Requester {
  readonly sink: PeerSink;
  readonly forwardId: number;
  readonly user: string | undefined;

  constructor(sink: PeerSink, forwardId: number, user: string | undefined) {
    this.sink = sink;
    this.forwardId = forwardId;
    this.user = user;
  }

  get alive(): boolean {
    return this.sink.alive;
  }

  reply(frame: Uint8Array): void {
    this.sink.sendResponse(this.forwardId, frame);
  }
}

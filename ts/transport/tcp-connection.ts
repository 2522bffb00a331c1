import type { Socket } from 'node:net';
import { KiB } from '../base/limits.js';
import { SendBuffer } from '../base/send-buffer.js';
import { encodeRaftFrame, type FrameReader, PEER_FRAME, stampPeerFrameSequence } from '../proto/peer-frames.js';
import {
  decodePeerHello,
  decodePeerRefusal,
  encodePeerHello,
  encodePeerRefusal,
  type PeerHello,
  type PeerRefusal,
} from '../proto/peer-hello.js';
import type { NodeId } from './address.js';

/** The `peerId` of a connection whose other side has not identified itself. Real ids start at 1. */
export const UNKNOWN_PEER: NodeId = 0;

/** How long `end` waits for the other side to read more of the queued frames. */
const END_TIMEOUT_MS = 2_000;
/** A connection that has sent nothing for this many watchdog ticks sends a ping. */
export const PING_AFTER_TICKS = 2;
/** Up to this many bytes per flush are copied into one buffer, which costs less than writing several parts. */
const SEND_BUFFER_BYTES = 16 * KiB;
/**
 * The connection is closed if its send queue makes no progress for this many ticks of `TcpNetwork`'s watchdog timer.
 */
const STALLED_TICKS_MAX = 20;
/**
 * A frame must arrive within this many watchdog ticks, plus one tick for each `BYTES_PER_TICK_MIN` bytes of its size.
 */
const FRAME_TICKS_MAX = 20;
const BYTES_PER_TICK_MIN = 16 * KiB;

/**
 * The events of a connection. `onClosed` is called exactly once, last. Its reason is empty if the other side closed
 * normally.
 */
export interface TcpConnectionEvents {
  onHello(connection: TcpConnection, peerHello: PeerHello): void;
  /** Called when the other side refuses the connection, which is then closed. */
  onRefusal(connection: TcpConnection, peerRefusal: PeerRefusal): void;
  /**
   * Called for each frame after the handshake. `kind` is a `PEER_FRAME`, `head` is the message, and `tail` is its
   * optional bulk data.
   */
  onFrame(connection: TcpConnection, kind: number, head: Uint8Array, tail: Uint8Array): void;
  /**
   * Called with a new node's request to join the cluster, or with the response. Both are encoded as in the protocol
   * between clients and nodes, and need no handshake.
   */
  onJoinFrame(connection: TcpConnection, kind: number, clientFrame: Uint8Array): void;
  onInvalidFrame(connection: TcpConnection, error: unknown): void;
  onClosed(connection: TcpConnection, reason: string): void;
}

/**
 * One TCP connection between nodes. It sends and receives frames, and decodes only those of the handshake: hellos and
 * refusals. Timeouts are counted in ticks of `TcpNetwork`'s watchdog timer.
 */
export class TcpConnection {
  /** The peer's node id. On an accepted connection, it is `UNKNOWN_PEER` until the handshake completes. */
  peerId: NodeId;
  /** The peer's incarnation. Undefined until the handshake completes. */
  incarnation: string | undefined;
  /** True if either side has sent a refusal. */
  refused = false;
  /** The socket error that broke the connection or prevented it, if any. */
  error: NodeJS.ErrnoException | null = null;
  sentFrames = 0;
  sentBytes = 0;
  receivedFrames = 0;
  receivedBytes = 0;
  /** Watchdog ticks since data was last received. */
  ticksSinceReceive = 0;
  #ticksSinceSend = 0;
  #stalledTicks = 0;
  /** The total bytes that had left the send queue at the last tick. */
  #drainedBytes = 0;
  /** The ticks for which the frame that is being received has been incomplete. */
  #partialFrameTicks = 0;
  /** The value of `receivedFrames` at the last tick. */
  #framesAtLastTick = 0;
  readonly socket: Socket;
  readonly #reader: FrameReader;
  readonly #events: TcpConnectionEvents;
  /** Allocated after the handshake. It is empty while the socket is corked, which keeps the frames in order. */
  #sendBuffer: SendBuffer | undefined;
  #corked = false;
  #closed = false;
  #closeReason = '';

  constructor(socket: Socket, reader: FrameReader, peerId: NodeId, events: TcpConnectionEvents) {
    this.socket = socket;
    this.#reader = reader;
    this.peerId = peerId;
    this.#events = events;
    socket.setNoDelay(true);
    socket.on('error', (error) => {
      this.error ??= error;
      this.#closeReason ||= error.message;
    });
    socket.on('end', () => this.close(''));
    socket.on('close', () => this.close(''));
  }

  /** The remote address and port, for log and error messages. */
  get remoteAddress(): string {
    return `${this.socket.remoteAddress}:${this.socket.remotePort}`;
  }

  get isOpen(): boolean {
    return !this.#closed;
  }

  /** True once the handshake has completed. */
  get isEstablished(): boolean {
    return this.incarnation !== undefined;
  }

  /** Completes the handshake: records the peer's identity, and sets the maximum size of its frames. */
  establish(peerId: NodeId, incarnation: string, frameBytesMax: number): void {
    this.peerId = peerId;
    this.incarnation = incarnation;
    this.#reader.frameBytesMax = frameBytesMax;
    this.#sendBuffer ??= new SendBuffer(this.socket, SEND_BUFFER_BYTES);
  }

  /**
   * Returns true if a partly received frame has timed out. Called once per watchdog tick. Incoming bytes alone do not
   * prove progress: if a frame's length field is corrupted, all later frames look like the rest of that frame. Large
   * frames get more time, to allow for slow networks.
   */
  checkFrameTimeout(): boolean {
    const { partialBytes } = this.#reader;
    this.#partialFrameTicks =
      partialBytes > 0 && this.#framesAtLastTick === this.receivedFrames ? this.#partialFrameTicks + 1 : 0;
    this.#framesAtLastTick = this.receivedFrames;
    return this.#partialFrameTicks > FRAME_TICKS_MAX + partialBytes / BYTES_PER_TICK_MIN;
  }

  /**
   * Sends a ping if the connection is idle, and closes the connection if the peer has stopped reading. Called once per
   * watchdog tick, but only for the connection on which this node sends to the peer.
   */
  checkSendQueue(): void {
    const queued = this.queuedBytes;
    // A non-empty queue alone does not show a stall: with TLS, each write stays queued for one event-loop iteration.
    const drained = this.sentBytes - queued;
    this.#stalledTicks = queued > 0 && drained === this.#drainedBytes ? this.#stalledTicks + 1 : 0;
    this.#drainedBytes = drained;
    if (this.#stalledTicks > STALLED_TICKS_MAX) this.close('the peer has stopped reading');
    else if (queued === 0 && ++this.#ticksSinceSend >= PING_AFTER_TICKS) {
      this.send(encodeRaftFrame([]), /* tail */ []); // A frame without Raft messages serves as the ping.
      this.flush();
    }
  }

  /** The bytes that were passed to `send` but are still buffered in this process. */
  get queuedBytes(): number {
    return this.socket.writableLength + (this.#sendBuffer?.length ?? 0);
  }

  get needsFlush(): boolean {
    return this.#corked || (this.#sendBuffer?.length ?? 0) > 0;
  }

  /** Processes `bytes` bytes that were received directly into the frame reader's buffer. */
  onReceived(bytes: number): void {
    this.#read(bytes, /* chunk */ undefined);
  }

  /** Processes bytes that were received in a separate buffer. */
  push(chunk: Uint8Array): void {
    this.#read(chunk.length, chunk);
  }

  /**
   * Queues a frame. `prefixAndHead` is its fixed-size prefix and its message, and `tail` is its bulk data. `onWritten`
   * is called once the last part of `tail` is written. `flush` writes all queued frames at once.
   */
  send(prefixAndHead: Uint8Array, tail: readonly Uint8Array[], onWritten?: () => void): void {
    if (this.#closed) return;
    // The frames of a connection are numbered modulo 2^32.
    stampPeerFrameSequence(prefixAndHead, this.sentFrames >>> 0);
    let bytes = prefixAndHead.length;
    for (const part of tail) bytes += part.length;
    const buffer = this.#sendBuffer;
    if (buffer !== undefined && bytes <= buffer.freeBytes && onWritten === undefined && !this.#corked) {
      buffer.append(prefixAndHead);
      for (const part of tail) buffer.append(part);
    } else this.#queueParts(prefixAndHead, tail, onWritten);
    this.sentBytes += bytes;
    this.sentFrames++;
    this.#ticksSinceSend = 0;
  }

  /** Queues a frame in the socket, without copying it. */
  #queueParts(prefixAndHead: Uint8Array, tail: readonly Uint8Array[], onWritten: (() => void) | undefined): void {
    if (!this.#corked) {
      this.#corked = true;
      this.socket.cork();
      this.#sendBuffer?.flush();
    }
    this.socket.write(prefixAndHead);
    for (const [i, part] of tail.entries()) this.socket.write(part, i === tail.length - 1 ? onWritten : undefined);
  }

  sendHello(hello: PeerHello): void {
    this.send(encodePeerHello(hello), /* tail */ []);
    this.flush();
  }

  /** Sends a refusal, and closes the connection once it is written. */
  refuse(refusal: PeerRefusal): void {
    this.refused = true;
    this.send(encodePeerRefusal(refusal), /* tail */ []);
    this.end(refusal.reason);
  }

  flush(): void {
    this.#sendBuffer?.flush();
    if (!this.#corked) return;
    this.#corked = false;
    this.socket.uncork();
  }

  /** Closes the connection after the queued frames are written, without waiting for the other side. */
  end(reason: string): void {
    this.#closeReason ||= reason;
    this.flush();
    this.socket.destroySoon();
    // A frozen peer never reads the queued frames, which would then stay in memory.
    this.socket.setTimeout(END_TIMEOUT_MS, () => this.socket.destroy());
    this.#finish();
  }

  /** Closes the connection at once, and discards the queued frames. */
  close(reason: string): void {
    this.#closeReason ||= reason;
    this.socket.destroy();
    this.#finish();
  }

  #onRefusal(refusal: PeerRefusal): void {
    this.refused = true;
    this.#events.onRefusal(this, refusal);
    this.close(refusal.reason);
  }

  #finish(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#sendBuffer = undefined;
    this.#events.onClosed(this, this.#closeReason);
  }

  #read(bytes: number, chunk: Uint8Array | undefined): void {
    if (this.#closed) return;
    this.receivedBytes += bytes;
    this.ticksSinceReceive = 0;
    try {
      if (chunk === undefined) this.#reader.onReceived(bytes, this.#handleFrame);
      else this.#reader.push(chunk, this.#handleFrame);
    } catch (error) {
      if (!this.#closed) this.#events.onInvalidFrame(this, error);
      if (!this.#closed) this.close('received an invalid frame');
    }
  }

  #handleFrame = (kind: number, head: Uint8Array, tail: Uint8Array): void => {
    if (this.#closed) return;
    this.receivedFrames++;
    if (kind === PEER_FRAME.hello) this.#events.onHello(this, decodePeerHello(head));
    else if (kind === PEER_FRAME.refusal) this.#onRefusal(decodePeerRefusal(head));
    else if (this.isEstablished) this.#events.onFrame(this, kind, head, tail);
    else if (kind === PEER_FRAME.joinRequest || kind === PEER_FRAME.joinReply)
      this.#events.onJoinFrame(this, kind, head);
    else throw new Error(`received a frame of kind ${kind} before the hello`);
  };
}

import type { Socket } from 'node:net';
import { KiB } from '../base/limits.js';
import { encodeRaftFrame, numberPeerFrame, PEER_FRAME } from '../proto/peer-frames.js';
import {
  decodePeerHello,
  decodePeerRefusal,
  encodePeerHello,
  encodePeerRefusal,
  type PeerHello,
  type PeerRefusal,
} from '../proto/peer-hello.js';
import type { ReplicaId } from '../raft/messages.js';
import type { FrameReader } from './frame-reader.js';

/** What a link reports. `closed` comes exactly once, last, with what went wrong ('' = the other end closed). */
export interface LinkEvents {
  hello(link: TcpLink, hello: PeerHello): void;
  refusal(link: TcpLink, refusal: PeerRefusal): void;
  frame(link: TcpLink, kind: number, head: Uint8Array, tail: Uint8Array): void;
  /** A client frame, asked by somebody who is no replica yet, or the answer to it. */
  guest(link: TcpLink, kind: number, frame: Uint8Array): void;
  garbage(link: TcpLink, error: unknown): void;
  closed(link: TcpLink, why: string): void;
}

/** Looks of the watchdog in which nothing is taken from the queue: then it hangs up. */
const STALLED_LOOKS_MAX = 20;
/** Looks of the watchdog that a frame may take; one more for so many bytes of it. */
const FRAME_LOOKS_MAX = 20;
const BYTES_PER_LOOK_MIN = 16 * KiB;

/** One TCP connection: frames in, frames out, nothing of what they mean but who is at the other end. */
export class TcpLink {
  /** Who is at the other end: known to the side that dialled, to the other after the first hello. */
  peer: ReplicaId;
  /** Which process of that replica; '' before the handshake is done. */
  boot = '';
  /** One side has said why it does not talk to the other. */
  refused = false;
  /** What the system said when the connection broke, or was not made. */
  error: NodeJS.ErrnoException | null = null;
  sentFrames = 0;
  sentBytes = 0;
  receivedFrames = 0;
  receivedBytes = 0;
  /** Since the last look of the watchdog. */
  quietIn = 0;
  quietOut = 0;
  #stalled = 0;
  #takenBytes = 0;
  #frameLooks = 0;
  #framesSeen = 0;
  readonly socket: Socket;
  readonly #reader: FrameReader;
  readonly #events: LinkEvents;
  #corked = false;
  #closed = false;
  #why = '';

  constructor(socket: Socket, reader: FrameReader, peer: ReplicaId, events: LinkEvents) {
    this.socket = socket;
    this.#reader = reader;
    this.peer = peer;
    this.#events = events;
    socket.setNoDelay(true);
    socket.on('error', (error) => {
      this.error ??= error;
      this.#why ||= error.message;
    });
    socket.on('end', () => this.close(''));
    socket.on('close', () => this.close(''));
  }

  /** Where the other end is, for people. */
  get place(): string {
    return `${this.socket.remoteAddress}:${this.socket.remotePort}`;
  }

  get open(): boolean {
    return !this.#closed;
  }

  /** The handshake is done. */
  get admitted(): boolean {
    return this.boot !== '';
  }

  /** The other end is process `boot` of `peer`, and may send frames of that length from now on. */
  admit(peer: ReplicaId, boot: string, frameBytesMax: number): void {
    this.peer = peer;
    this.boot = boot;
    this.#reader.frameBytesMax = frameBytesMax;
  }

  /**
   * For the watchdog, once per look: has a frame begun whose rest does not come? Bytes alone are no sign of life, since they
   * can be those that one wrong length waits for. A long frame has the time that a slow network needs for it.
   */
  waitsInVain(): boolean {
    const { partialBytes } = this.#reader;
    this.#frameLooks = partialBytes > 0 && this.#framesSeen === this.receivedFrames ? this.#frameLooks + 1 : 0;
    this.#framesSeen = this.receivedFrames;
    return this.#frameLooks > FRAME_LOOKS_MAX + partialBytes / BYTES_PER_LOOK_MIN;
  }

  /** For the watchdog, on a link to send on: says something when it is idle, and gives up a peer that takes nothing. */
  lookAtQueue(): void {
    const queued = this.queuedBytes;
    const taken = this.sentBytes - queued; // not the length of the queue: with TLS, each write stays there for a turn
    this.#stalled = queued > 0 && taken === this.#takenBytes ? this.#stalled + 1 : 0;
    this.#takenBytes = taken;
    if (this.#stalled > STALLED_LOOKS_MAX) this.close('it takes nothing');
    else if (queued === 0 && ++this.quietOut > 1) {
      this.send(encodeRaftFrame([]), []);
      this.flush();
    }
  }

  /** Accepted by our side of the system and not yet by the network: bytes that this peer makes us hold. */
  get queuedBytes(): number {
    return this.socket.writableLength;
  }

  /** Bytes that lie in the reader's own room. */
  received(bytes: number): void {
    this.#read(() => this.#reader.received(bytes, this.#sink), bytes);
  }

  /** Bytes in a buffer of their own. */
  push(chunk: Uint8Array): void {
    this.#read(() => this.#reader.push(chunk, this.#sink), chunk.length);
  }

  /** Queues a frame; `flush` writes all that was queued in one go. */
  send(sealed: Uint8Array, tail: readonly Uint8Array[], gone?: () => void): void {
    if (this.#closed) return;
    if (!this.#corked) {
      this.#corked = true;
      this.socket.cork();
    }
    numberPeerFrame(sealed, this.sentFrames >>> 0);
    this.socket.write(sealed);
    this.sentBytes += sealed.length;
    for (const [i, part] of tail.entries()) {
      this.socket.write(part, i === tail.length - 1 ? gone : undefined);
      this.sentBytes += part.length;
    }
    this.sentFrames++;
    this.quietOut = 0;
  }

  sendHello(hello: PeerHello): void {
    this.send(encodePeerHello(hello), []);
    this.flush();
  }

  /** Says why, and ends the connection when that has left. */
  refuse(refusal: PeerRefusal): void {
    this.refused = true;
    this.send(encodePeerRefusal(refusal), []);
    this.end(refusal.why);
  }

  flush(): void {
    if (!this.#corked) return;
    this.#corked = false;
    this.socket.uncork();
  }

  /** When what was sent so far has left, whether or not the other side ends it too. */
  end(why: string): void {
    this.#why ||= why;
    this.flush();
    this.socket.destroySoon();
    this.#finish();
  }

  close(why: string): void {
    this.#why ||= why;
    this.socket.destroy();
    this.#finish();
  }

  #finish(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#events.closed(this, this.#why);
  }

  #read(read: () => void, bytes: number): void {
    if (this.#closed) return;
    this.receivedBytes += bytes;
    this.quietIn = 0;
    try {
      read();
    } catch (error) {
      if (!this.#closed) this.#events.garbage(this, error);
      this.close('it sent what is no frame');
    }
  }

  #sink = (kind: number, head: Uint8Array, tail: Uint8Array): void => {
    if (this.#closed) return;
    this.receivedFrames++;
    if (kind === PEER_FRAME.hello) this.#events.hello(this, decodePeerHello(head));
    else if (kind === PEER_FRAME.refusal) this.#events.refusal(this, decodePeerRefusal(head));
    else if (this.admitted) this.#events.frame(this, kind, head, tail);
    else if (kind === PEER_FRAME.question || kind === PEER_FRAME.answer) this.#events.guest(this, kind, head);
    else throw new Error(`a frame of kind ${kind} before the hello`);
  };
}

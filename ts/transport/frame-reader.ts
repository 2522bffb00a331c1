import { checkPeerBody, PEER_PREFIX_BYTES, type PeerPrefix, readPeerPrefix } from '../proto/peer-frames.js';
import { malformed } from '../proto/table-reader.js';

const INITIAL_BYTES = 256 * 1024;

/** Receives one frame. `kind` is a `PEER_FRAME` value. */
export type FrameSink = (kind: number, head: Uint8Array, tail: Uint8Array) => void;

/**
 * Splits the byte stream from another node into frames, and verifies the sequence number and checksum of each. A frame
 * is a fixed-size prefix, a head (the encoded message) and a tail (bulk data such as log entries); see
 * ts/proto/peer-frames.ts. Bytes are received into, and parsed from, a single buffer.
 *
 * At most one incomplete frame is buffered. The buffer grows for it only after its prefix was validated against
 * `frameBytesMax`.
 */
export class FrameReader {
  /**
   * The maximum size of a frame's head and tail together. The connection raises it once the handshake has identified
   * the peer.
   */
  frameBytesMax: number;
  readonly #initialBytes: number;
  #buffer: Uint8Array;
  #usedBytes = 0;
  #prefix: PeerPrefix | null = null; // the parsed prefix of the incomplete frame, if it has arrived
  #nextFrameNumber = 0;

  constructor(frameBytesMax: number) {
    this.frameBytesMax = frameBytesMax;
    this.#initialBytes = Math.min(INITIAL_BYTES, PEER_PREFIX_BYTES + frameBytesMax);
    this.#buffer = new Uint8Array(this.#initialBytes);
  }

  /** The total size of the partly received frame, as far as it is known. Zero if there is none. */
  get partialBytes(): number {
    return this.#usedBytes === 0 ? 0 : PEER_PREFIX_BYTES + (this.#prefix?.length ?? 0);
  }

  /** Returns the part of the buffer into which the next bytes must be received. It is never empty. */
  freeSpace(): Uint8Array {
    return this.#buffer.subarray(this.#usedBytes);
  }

  /**
   * Consumes `byteCount` bytes that were written to `freeSpace()`, and passes each complete frame to `sink`. The
   * frame's `head` and `tail` point into the buffer, so `sink` must not keep them.
   * @throws EraftError `ERAFT_BAD_REQUEST` if a frame is invalid.
   */
  onReceived(byteCount: number, sink: FrameSink): void {
    this.#usedBytes += byteCount;
    let start = 0;
    for (;;) {
      const available = this.#usedBytes - start;
      if (available < PEER_PREFIX_BYTES) break;
      this.#prefix ??= this.#readAndCheckPrefix(start);
      const { kind, length, headLength } = this.#prefix;
      if (available < PEER_PREFIX_BYTES + length) break;
      const headStart = start + PEER_PREFIX_BYTES;
      start = headStart + length;
      const head = this.#buffer.subarray(headStart, headStart + headLength);
      const tail = this.#buffer.subarray(headStart + headLength, start);
      // Throws if the checksum does not match.
      checkPeerBody(this.#prefix, head, tail);
      this.#prefix = null;
      sink(kind, head, tail);
    }
    this.#keepRemainder(start);
  }

  /** Like `onReceived`, for bytes that arrived in a separate buffer. */
  push(chunk: Uint8Array, sink: FrameSink): void {
    let offset = 0;
    while (offset < chunk.length) {
      const freeSpace = this.freeSpace();
      const count = Math.min(freeSpace.length, chunk.length - offset);
      freeSpace.set(chunk.subarray(offset, offset + count));
      this.onReceived(count, sink);
      offset += count;
    }
  }

  #readAndCheckPrefix(offset: number): PeerPrefix {
    const prefix = readPeerPrefix(this.#buffer, offset, this.frameBytesMax);
    if (prefix.sequence !== this.#nextFrameNumber)
      throw malformed(`received frame number ${prefix.sequence}, expected ${this.#nextFrameNumber}`);
    // Frame numbers wrap around at 32 bits.
    this.#nextFrameNumber = (this.#nextFrameNumber + 1) >>> 0;
    return prefix;
  }

  /**
   * Moves the incomplete frame to the start of a buffer that can hold all of it. If nothing remains and the buffer has
   * grown large, returns to the initial size.
   */
  #keepRemainder(start: number): void {
    const remaining = this.#usedBytes - start;
    const needed = this.#prefix === null ? this.#initialBytes : PEER_PREFIX_BYTES + this.#prefix.length;
    if (needed > this.#buffer.length || (remaining === 0 && this.#buffer.length > 4 * this.#initialBytes)) {
      const resized = new Uint8Array(Math.max(needed, this.#initialBytes));
      resized.set(this.#buffer.subarray(start, this.#usedBytes));
      this.#buffer = resized;
    } else if (start > 0) {
      this.#buffer.copyWithin(0, start, this.#usedBytes);
    }
    this.#usedBytes = remaining;
  }
}

// Writes replies to a socket in pieces. Node reports only the completion of a whole write, so a client that is reading
// one large write would look like a client that has stalled.
import type { Socket } from 'node:net';
import { KiB } from '../../base/limits.js';
import type { Reply } from './replies.js';

const PIECE_BYTES = 256 * KiB;

/** @param releasedBytes - A text stays in memory until its last piece is written. */
type OnWritten = (writtenBytes: number, releasedBytes: number) => void;

export class ReplyWriter {
  readonly #socket: Socket;
  readonly #onWritten: OnWritten;
  readonly #texts: Reply[] = [];
  /** The part of the first text that the socket already has. */
  #offset = 0;
  #queuedBytes = 0;

  constructor(socket: Socket, onWritten: OnWritten) {
    this.#socket = socket;
    this.#onWritten = onWritten;
  }

  /** The bytes that the operating system has not yet accepted. */
  get backlogBytes(): number {
    return this.#queuedBytes + this.#socket.writableLength;
  }

  write(text: Reply): void {
    const last = this.#texts.length - 1;
    if (last > 0 && (this.#texts[last] as Reply).length < PIECE_BYTES) this.#texts[last] += text;
    else this.#texts.push(text);
    this.#queuedBytes += text.length;
    this.#writePieces();
  }

  #writePieces(): void {
    while (this.#texts.length > 0 && (this.#socket.writableLength < PIECE_BYTES || this.#socket.destroyed)) {
      const text = this.#texts[0] as Reply;
      const piece = text.slice(this.#offset, this.#offset + PIECE_BYTES);
      const writtenBytes = piece.length;
      const isLast = this.#offset + writtenBytes === text.length;
      const releasedBytes = isLast ? text.length : 0;
      this.#queuedBytes -= writtenBytes;
      this.#offset = isLast ? 0 : this.#offset + writtenBytes;
      if (isLast) this.#texts.shift();
      this.#socket.write(piece, 'latin1', () => {
        this.#writePieces();
        this.#onWritten(writtenBytes, releasedBytes);
      });
    }
  }
}

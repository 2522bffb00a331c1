// Writes replies to a socket in pieces. Node reports only the completion of a whole write, so a client that is reading
// one large write would look like a client that has stalled.
import type { Socket } from 'node:net';
import { KiB, MiB } from '../../base/limits.js';
import type { Reply } from './replies.js';
import type { SharedMessage } from './shared-message.js';

const PIECE_BYTES = 256 * KiB;
/** TLS makes a copy of each piece, which must not multiply a shared message by its subscribers. */
function tlsPieceBytes({ receiverCount }: SharedMessage): number {
  return Math.max(16 * KiB, Math.min(PIECE_BYTES, Math.floor((4 * MiB) / receiverCount)));
}

export type SocketOutput = Reply | SharedMessage;

/** @param released - An output stays in memory until its last piece is written. It is empty for the other pieces. */
type OnWritten = (writtenBytes: number, released: SocketOutput) => void;

export class ReplyWriter {
  readonly #socket: Socket;
  readonly #onWritten: OnWritten;
  readonly #outputs: SocketOutput[] = [];
  /** The part of the first output that the socket already has. */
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

  write(output: SocketOutput): void {
    const outputs = this.#outputs;
    // Short replies are merged, but not into the first output, which may be partly written.
    const last = outputs.length > 1 ? outputs.at(-1) : undefined;
    if (typeof last === 'string' && typeof output === 'string' && last.length < PIECE_BYTES)
      outputs[outputs.length - 1] = last + output;
    else outputs.push(output);
    this.#queuedBytes += output.length;
    this.#writePieces();
  }

  #writePieces(): void {
    const socket = this.#socket;
    while (this.#outputs.length > 0) {
      const output = this.#outputs[0] as SocketOutput;
      const isText = typeof output === 'string';
      const pieceBytes = !isText && 'encrypted' in socket ? tlsPieceBytes(output) : PIECE_BYTES;
      if (socket.writableLength >= pieceBytes && !socket.destroyed) return;
      const start = this.#offset;
      const end = socket.destroyed ? output.length : Math.min(start + pieceBytes, output.length);
      const isLast = end === output.length;
      const released = isLast ? output : '';
      this.#queuedBytes -= end - start;
      this.#offset = isLast ? 0 : end;
      if (isLast) this.#outputs.shift();
      socket.write(isText ? output.slice(start, end) : output.bytes.subarray(start, end), 'latin1', () => {
        this.#writePieces();
        this.#onWritten(end - start, released);
      });
    }
  }
}

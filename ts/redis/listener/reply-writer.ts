// Writes replies to a socket in pieces. Node reports only the completion of a whole write, so a client that is reading
// one large write would look like a client that has stalled.
import type { Socket } from 'node:net';
import { KiB, MiB } from '../../base/limits.js';
import type { Reply } from './replies.js';
import type { SharedMessage } from './shared-message.js';

const PIECE_BYTES = 256 * KiB;
const TLS_RECORD_BYTES = 16 * KiB;
/** The memory that the copies of a shared message should take, over all its subscribers. */
const TLS_COPIES_BYTES = 4 * MiB;

/** TLS copies each piece for each socket, so a message with many subscribers is written in smaller pieces. */
function tlsPieceBytes({ receiverCount }: SharedMessage): number {
  return Math.max(TLS_RECORD_BYTES, Math.min(PIECE_BYTES, Math.floor(TLS_COPIES_BYTES / receiverCount)));
}

export type SocketOutput = Reply | SharedMessage;

/**
 * Called after each piece is written.
 *
 * @param released - The whole output if this was its last piece, because its memory is freed only then. Otherwise an
 *   empty reply.
 */
type OnWritten = (writtenBytes: number, released: SocketOutput) => void;

export class ReplyWriter {
  readonly #socket: Socket;
  readonly #onWritten: OnWritten;
  readonly #outputs: SocketOutput[] = [];
  /** The number of bytes of the first output that were passed to the socket. */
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

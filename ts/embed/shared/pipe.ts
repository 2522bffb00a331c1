// The protocol between the processes that share a directory. It carries client frames and JSON control messages.
//
// ```text
// | length u32 | client frame (its first byte is never 0) |
// | length u32 | 0 | IpcMessage as JSON |
// ```
import type { Socket } from 'node:net';
import { EraftError, type ErrorCode } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import { nextTick } from '../../base/timers.js';
import type { MetricsSnapshot } from '../../kv/status/metrics.js';
import { malformed } from '../../proto/table.js';
import type { Facts } from '../home.js';

export interface News extends Facts {
  readonly term: number;
  readonly isReady: boolean;
}

export type Note =
  /**
   * Sent by the owner on connect and after each change. `versions` is the range of client protocol versions that it
   * supports.
   */
  | { readonly what: 'news'; readonly news: News; readonly versions: readonly [min: number, max: number] }
  /** The owner's last message: the node has failed or rejected this client, and the client must not take over. */
  | { readonly what: 'end'; readonly error: Refusal }
  /** Sent to the owner, which responds with the metrics or with an error. */
  | { readonly what: 'measure' }
  | { readonly what: 'metrics'; readonly metrics: MetricsSnapshot }
  | { readonly what: 'refused'; readonly error: Refusal };

export interface Refusal {
  readonly code: ErrorCode;
  readonly message: string;
}

export interface PipeEvents {
  /** `frame` is valid only during the call. Throwing an EraftError closes the channel. */
  frame(frame: Uint8Array): void;
  note(note: Note): void;
  /** Always the last event. */
  closed(): void;
}

const LENGTH_BYTES = 4;
const NOTE = 0;

/** One end of an IPC connection. It never keeps the process alive. */
export class Pipe {
  readonly #socket: Socket;
  readonly #events: PipeEvents;
  /** Received bytes that do not yet form a message. Parsing resumes once there are `#neededBytes` of them. */
  #chunks: Buffer[] = [];
  #bytes = 0;
  #needed = LENGTH_BYTES;

  constructor(socket: Socket, events: PipeEvents) {
    this.#socket = socket.unref();
    this.#events = events;
    socket.on('error', () => undefined); // 'close' follows
    socket.on('end', () => socket.destroy());
    socket.on('close', () => events.closed());
    socket.on('data', (chunk) => {
      try {
        this.#receive(chunk);
      } catch (error) {
        socket.destroy();
        if (!EraftError.is(error) && !(error instanceof SyntaxError)) throw error;
      }
    });
  }

  /** Sends a copy of `message`. Messages of the same tick are combined into one write. */
  send(message: Uint8Array): void {
    const socket = this.#socket;
    if (!socket.writable) return;
    const bytes = Buffer.allocUnsafe(LENGTH_BYTES + message.length);
    bytes.set(message, bytes.writeUInt32LE(message.length));
    if (socket.writableCorked === 0) {
      socket.cork();
      nextTick(() => socket.uncork());
    }
    socket.write(bytes);
  }

  tell(note: Note): void {
    this.send(Buffer.from(String.fromCharCode(NOTE) + JSON.stringify(note)));
  }

  close(): void {
    this.#socket.destroy();
  }

  #receive(chunk: Buffer): void {
    this.#chunks.push(chunk);
    this.#bytes += chunk.length;
    if (this.#bytes < this.#needed) return;
    let rest = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    while (!this.#socket.destroyed) {
      const length = rest.length < LENGTH_BYTES ? 0 : rest.readUInt32LE();
      if (length > LIMITS.clientFrameBytesMax) throw malformed(`an IPC message of ${length} bytes exceeds the frame size limit`);
      this.#needed = LENGTH_BYTES + length;
      if (rest.length < this.#needed) break;
      const message = rest.subarray(LENGTH_BYTES, this.#needed);
      rest = rest.subarray(this.#needed);
      if (message[0] === NOTE) this.#events.note({ ...JSON.parse(message.toString('utf8', 1)) });
      else this.#events.frame(message);
    }
    this.#chunks = rest.length === 0 ? [] : [rest];
    this.#bytes = rest.length;
  }
}

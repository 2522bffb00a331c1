// A message between threads is a sequence of `| connection id u32 | length u32 | frame |`.
import { KiB } from '../base/limits.js';
import { putU32, u32At } from '../proto/integers.js';

const HEADER_BYTES = 8;
const MESSAGE_BYTES_MAX = 64 * KiB;

/** Combines frames into few messages, because each message wakes the other thread. */
export class FrameBatcher {
  readonly #post: (message: ArrayBuffer) => void;
  readonly #defer: (flush: () => void) => void;
  readonly #message = new Uint8Array(MESSAGE_BYTES_MAX);
  #length = 0;

  /** @param defer - Schedules the message, after its first frame. */
  constructor(post: (message: ArrayBuffer) => void, defer: (flush: () => void) => void) {
    this.#post = post;
    this.#defer = defer;
  }

  /** Sends a copy of `frame`. */
  send(connectionId: number, frame: Uint8Array): void {
    const bytes = HEADER_BYTES + frame.length;
    if (this.#length + bytes > MESSAGE_BYTES_MAX) this.flush();
    if (bytes > MESSAGE_BYTES_MAX) {
      this.#post(writeFrame(new Uint8Array(bytes), 0, connectionId, frame).buffer);
      return;
    }
    if (this.#length === 0) this.#defer(this.flush);
    writeFrame(this.#message, this.#length, connectionId, frame);
    this.#length += bytes;
  }

  readonly flush = (): void => {
    if (this.#length === 0) return;
    const message = this.#message.buffer.slice(0, this.#length);
    this.#length = 0;
    this.#post(message);
  };
}

function writeFrame<T extends Uint8Array>(message: T, offset: number, connectionId: number, frame: Uint8Array): T {
  putU32(message, offset, connectionId);
  putU32(message, offset + 4, frame.length);
  message.set(frame, offset + HEADER_BYTES);
  return message;
}

export function forEachFrame(message: ArrayBuffer, visit: (connectionId: number, frame: Uint8Array) => void): void {
  const bytes = new Uint8Array(message);
  for (let offset = 0; offset < bytes.length; ) {
    const length = u32At(bytes, offset + 4);
    visit(u32At(bytes, offset), new Uint8Array(message, offset + HEADER_BYTES, length));
    offset += HEADER_BYTES + length;
  }
}

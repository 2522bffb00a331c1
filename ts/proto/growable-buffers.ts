// Growable buffers in which a client collects its requests during one event-loop turn. At the end of the turn, their
// contents are copied into frames.
import type { Bytes } from '../base/bytes.js';
import { FreeList } from '../base/free-list.js';
import { putU32 } from './integers.js';

/** Below these sizes, a loop is faster than a call into the runtime. */
const SHORT_COPY_BYTES = 40;
const SHORT_TEXT_LENGTH = 32;

/** A growable byte buffer. It is reused, so appending allocates nothing once the buffer is large enough. */
export class ByteBuffer {
  #buffer: Buffer;
  length = 0;

  constructor(bytes: number) {
    this.#buffer = Buffer.allocUnsafeSlow(bytes);
  }

  get allocatedBytes(): number {
    return this.#buffer.length;
  }

  /** Appends `value` and returns the number of bytes written. A string must be well-formed (see `assertBytes`). */
  append(value: Bytes): number {
    // A UTF-16 unit takes at most three bytes of UTF-8.
    const bytesMax = typeof value === 'string' ? value.length * 3 : value.length;
    if (this.length + bytesMax > this.#buffer.length) this.#grow(this.length + bytesMax);
    let written = bytesMax;
    if (typeof value === 'string') written = writeUtf8(this.#buffer, this.length, value);
    else this.#buffer.set(value, this.length);
    this.length += written;
    return written;
  }

  /** Copies the bytes in [start, end) to `target` at `offset`, and returns the offset after them. */
  copyTo(target: Uint8Array, offset: number, start: number, end: number): number {
    return copyRange(this.#buffer, start, end, target, offset);
  }

  #grow(capacityMin: number): void {
    const grown = Buffer.allocUnsafeSlow(Math.max(capacityMin, this.#buffer.length * 2));
    this.#buffer.copy(grown, 0, 0, this.length);
    this.#buffer = grown;
  }
}

/** Copies the bytes in [start, end) of `source` to `target` at `offset`, and returns the offset after them. */
export function copyRange(source: Buffer, start: number, end: number, target: Uint8Array, offset: number): number {
  if (end - start >= SHORT_COPY_BYTES) source.copy(target, offset, start, end);
  else for (let from = start, to = offset; from < end; from++, to++) target[to] = source[from] ?? 0;
  return offset + end - start;
}

/** Returns the number of bytes written. `target` must have space for them. */
function writeUtf8(target: Buffer, offset: number, text: string): number {
  const { length } = text;
  if (length >= SHORT_TEXT_LENGTH) return target.write(text, offset);
  // Copy the text as ASCII, and write it again if it was not. A branch inside the loop would be slower.
  let allBits = 0;
  for (let i = 0; i < length; i++) {
    const unit = text.charCodeAt(i);
    allBits |= unit;
    target[offset + i] = unit;
  }
  return allBits > 0x7f ? target.write(text, offset) : length;
}

/** A growable buffer of 32-bit words, which are copied out as little-endian bytes. */
export class Uint32Buffer {
  #words: Uint32Array;
  length = 0;

  constructor(words: number) {
    this.#words = new Uint32Array(words);
  }

  get allocatedBytes(): number {
    return this.#words.length * 4;
  }

  /**
   * Makes space for `count` more words, and returns the backing array, which is valid until the next call. The caller
   * writes at index `length` and then increases `length`.
   */
  reserve(count: number): Uint32Array {
    if (this.length + count > this.#words.length) {
      const grown = new Uint32Array(Math.max(this.length + count, this.#words.length * 2));
      grown.set(this.#words.subarray(0, this.length));
      this.#words = grown;
    }
    return this.#words;
  }

  /** Copies the words in [start, end) to `target` at `offset`, and returns the offset after them. */
  copyTo(target: Uint8Array, offset: number, start: number, end: number): number {
    const bytes = (end - start) * 4;
    if (bytes >= SHORT_COPY_BYTES) target.set(new Uint8Array(this.#words.buffer, start * 4, bytes), offset);
    else for (let i = start; i < end; i++) putU32(target, offset + 4 * (i - start), this.#words[i] ?? 0);
    return offset + bytes;
  }
}

const POOL_BYTES_MAX = 8 * 1024 * 1024;

/** A pool of reusable buffers. A client needs one buffer for each shard that it addresses in a turn. */
export class ScratchPool<S extends { readonly allocatedBytes: number; clear(): void }> {
  readonly #create: () => S;
  readonly #free = new FreeList<S>(POOL_BYTES_MAX, (buffer) => buffer.allocatedBytes);

  constructor(create: () => S) {
    this.#create = create;
  }

  acquire(): S {
    return this.#free.take() ?? this.#create();
  }

  release(buffer: S): void {
    buffer.clear();
    this.#free.add(buffer);
  }
}

/**
 * Throws on a big-endian machine. Typed arrays use the machine's byte order, and are copied directly into little-endian
 * frames.
 */
export function assertLittleEndian(): void {
  if (new Uint8Array(new Uint32Array([1]).buffer)[0] !== 1) throw new Error('eraft requires a little-endian machine');
}

// A queue of parsed requests. It has no object per request: a request is a row of numbers that point into the received
// bytes. A connection has one for the requests that have not started, and each run of commands has its own.
//
// SAFETY: permissions are checked on exactly the words that are executed.
// Claim:   `args`, `key`, `addRead` and `writeLists` yield the same words for a request.
// Why:     all of them read the same bytes, which `RequestReader` has validated and never changes. `addRead` passes those
//          bytes on, and the reader accepts no array that the storage engine's parser reads differently.
// Tested:  test/integration/redis/parsers.test.ts
import { copyRange } from '../../proto/growable-buffers.js';
import { putU32 } from '../../proto/integers.js';
import type { ReadCommands } from '../../proto/redis-reads.js';
import type { ListSource } from '../../proto/redis-request.js';
import type { RedisCommand } from './command.js';
import {
  type Args,
  afterLine,
  BufferView,
  lengthAt,
  type RawRequest,
  sliceArgs,
  WORD_OVERHEAD_BYTES,
} from './request-reader.js';

/** The columns of a row. The *key* is the first argument, and is empty if there is none. */
const [START, END, WORD_COUNT, WORD_BYTES, KEY_START, KEY_END, ROW_LENGTH] = [0, 1, 2, 3, 4, 5, 6];
const EMPTY = Buffer.alloc(0);
/** A request that was skipped because of its size. No other request is without words. */
export const TOO_LARGE: RawRequest = { bytes: EMPTY, start: 0, end: 0, wordCount: 0, wordBytes: 0 };
/** A longer key takes the general path, which checks the limit on its stored form. */
const PLAIN_KEY_BYTES_MAX = 1_024;
/** Removed rows are dropped once there are this many, or the queue is empty. */
const REMOVED_ROWS_MAX = 1_024;

/** Each `index` is a position in the queue. The default is the first request. */
export class RequestQueue implements ListSource {
  length = 0;
  /** The number of requests whose command has the ordering class `write`. */
  writeCount = 0;
  #first = 0;
  /** Undefined for an unknown command. */
  readonly #commands: (RedisCommand | undefined)[] = [];
  readonly #buffers: Buffer[] = [];
  readonly #rows: number[] = [];
  #firstArgs: Args | undefined;

  push(command: RedisCommand | undefined, { bytes, start, end, wordCount, wordBytes }: Readonly<RawRequest>): void {
    const rows = this.#rows;
    const row = this.#addRow(command, bytes);
    rows[row + START] = start;
    rows[row + END] = end;
    rows[row + WORD_COUNT] = wordCount;
    rows[row + WORD_BYTES] = wordBytes;
    rows[row + KEY_START] = end;
    rows[row + KEY_END] = end;
    if (wordCount < 2) return;
    const nameLine = afterLine(bytes, start);
    const keyLine = afterLine(bytes, nameLine) + lengthAt(bytes, nameLine) + 2;
    const keyStart = afterLine(bytes, keyLine);
    rows[row + KEY_START] = keyStart;
    rows[row + KEY_END] = keyStart + lengthAt(bytes, keyLine);
  }

  /** Appends the first request of another queue, which keeps it. */
  pushFirstOf(other: RequestQueue): void {
    const row = this.#addRow(other.command(), other.#bytes(0));
    for (let column = 0; column < ROW_LENGTH; column++) this.#rows[row + column] = other.#get(0, column);
  }

  #addRow(command: RedisCommand | undefined, bytes: Buffer): number {
    const position = this.#first + this.length++;
    this.#commands[position] = command;
    this.#buffers[position] = bytes;
    if (command?.ordering === 'write') this.writeCount++;
    return position * ROW_LENGTH;
  }

  /** Removes the first request. */
  shift(): void {
    if (this.command()?.ordering === 'write') this.writeCount--;
    this.#buffers[this.#first++] = EMPTY;
    this.#firstArgs = undefined;
    if (--this.length > 0 && this.#first < REMOVED_ROWS_MAX) return;
    // Short arrays are kept, so that a connection does not allocate them for each pipeline.
    if (this.#first > 32) {
      this.#commands.splice(0, this.#first);
      this.#buffers.splice(0, this.#first);
      this.#rows.splice(0, this.#first * ROW_LENGTH);
    }
    this.#first = 0;
  }

  command(index = 0): RedisCommand | undefined {
    return this.#commands[this.#first + index];
  }

  wordCount(index = 0): number {
    return this.#get(index, WORD_COUNT);
  }

  wordBytes(index = 0): number {
    return this.#get(index, WORD_BYTES);
  }

  /** The memory that a request needs once its words have become objects. */
  memoryBytes(index = 0): number {
    return this.wordBytes(index) + WORD_OVERHEAD_BYTES * this.wordCount(index);
  }

  /** Returns true if the command `isPlain`, and this request has a short, valid key. */
  isPlain(index = 0): boolean {
    const keyBytes = this.#get(index, KEY_END) - this.#get(index, KEY_START);
    return this.command(index)?.isPlain === true && keyBytes > 0 && keyBytes <= PLAIN_KEY_BYTES_MAX;
  }

  key(index = 0): Buffer {
    const { buffer, byteOffset } = this.#bytes(index);
    const start = this.#get(index, KEY_START);
    return new BufferView(buffer, byteOffset + start, this.#get(index, KEY_END) - start);
  }

  args(index = 0): Args {
    if (index > 0) return sliceArgs(this.#bytes(index), this.#get(index, START));
    this.#firstArgs ??= this.wordCount() === 0 ? [] : sliceArgs(this.#bytes(0), this.#get(0, START));
    return this.#firstArgs;
  }

  /** Copies a plain command and its key. */
  addRead(index: number, keyPrefix: string, reads: ReadCommands): void {
    const bytes = this.#bytes(index);
    reads.resp.appendRange(bytes, this.#get(index, START), this.#get(index, END));
    reads.addKey(bytes, this.#get(index, KEY_START), this.#get(index, KEY_END), keyPrefix);
  }

  get listsBytes(): number {
    let bytes = 0;
    for (let i = 0; i < this.length; i++) bytes += this.#listBytes(i);
    return bytes;
  }

  /** Encodes all requests as the log has them. */
  writeLists(out: Uint8Array, start: number): void {
    for (let i = 0, offset = start; i < this.length; i++) {
      const bytes = this.#bytes(i);
      putU32(out, offset, this.#listBytes(i) - 4);
      offset += 4;
      for (let line = afterLine(bytes, this.#get(i, START)), end = this.#get(i, END); line < end; ) {
        const length = lengthAt(bytes, line);
        const word = afterLine(bytes, line);
        putU32(out, offset, length);
        offset = copyRange(bytes, word, word + length, out, offset + 4);
        line = word + length + 2;
      }
    }
  }

  #listBytes(index: number): number {
    return 4 + 4 * this.wordCount(index) + this.wordBytes(index);
  }

  #bytes(index: number): Buffer {
    return this.#buffers[this.#first + index] as Buffer;
  }

  #get(index: number, column: number): number {
    return this.#rows[(this.#first + index) * ROW_LENGTH + column] as number;
  }
}

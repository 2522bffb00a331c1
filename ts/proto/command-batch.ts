// Codec for CommandBatch, which holds the writes that one client made in one turn.
//
// The FlatBuffer has a fixed layout, so encoding a batch takes three copies and no builder. Offsets within the body:
//
// ```text
// 0   root u32 = 20        24  session u64                    64  zero u32
// 4   vtable, 16 bytes     32  sequence u64                   68  count u32, then at 72: headers, 24 bytes each
// 20  -> vtable i32 = 16   40  acknowledged u64               72 + 24 n  length u32, then data
//                          48  secret u64
//                          56  -> headers u32, 60 -> data u32
// ```

import { randomBytes } from 'node:crypto';
import type { Bytes } from '../base/bytes.js';
import type { Random } from '../base/clock.js';
import { DEFAULT_GROUP, FRAME, FRAME_HEADER_BYTES, writeFrameHeader } from './frame.js';
import { u16At, u32At } from './integers.js';
import { assertLittleEndian, ByteScratch, WordScratch } from './scratch.js';
import { malformed, readI64, TableReader } from './table.js';

/** Command kinds. proto/command.fbs describes each kind and each flag. */
export const COMMAND = {
  put: 1,
  append: 2,
  delete: 3,
  increment: 4,
  deleteRange: 5,
  transact: 6,
  register: 7,
  touch: 8,
  expire: 9,
  keep: 10,
  lock: 11,
  renew: 12,
  unlock: 13,
  redis: 14,
  revisionIs: 16,
  valueIs: 17,
  exists: 18,
  absent: 19,
  uses: 20,
  unchanged: 21,
  journal: 32,
  lend: 33,
  borrow: 34,
  release: 35,
  return: 36,
  forget: 37,
} as const;

export const COMMAND_FLAG = { previous: 1, fromEnd: 2, resp3: 4, ifUnchanged: 8, fenced: 16, wide: 32 } as const;
export const COMMAND_HEADER_BYTES = 24;

/** The smallest valid key: a single zero byte. */
export const FIRST_KEY: Uint8Array = new Uint8Array(1);

const HEADERS_AT = 72;
const SECRET_AT = 48;
const HEADER_WORDS = COMMAND_HEADER_BYTES / 4;
/** The size of an empty batch, without the frame header. */
export const BATCH_BYTES_EMPTY = HEADERS_AT + 4;

const TWO_32 = 0x1_0000_0000;
const NO_BYTES = new Uint8Array(0);

/** A position in a `CommandBuffer`. It marks a boundary between calls, or a point to roll back to. */
export interface Mark {
  readonly headers: number;
  readonly dataBytes: number;
}

/** Accumulates encoded commands until they are copied into one or more frames. */
export class CommandScratch {
  readonly #words = new WordScratch(8 * HEADER_WORDS);
  readonly #data = new ByteScratch(1024);

  get heldBytes(): number {
    return this.#words.heldBytes + this.#data.heldBytes;
  }

  /** The number of command headers, including those of sub-commands. */
  get headers(): number {
    return this.#words.length / HEADER_WORDS;
  }

  get dataBytes(): number {
    return this.#data.length;
  }

  /** The size of a CommandBatch that holds all buffered commands. */
  get batchBytes(): number {
    return BATCH_BYTES_EMPTY + this.#words.length * 4 + this.#data.length;
  }

  /**
   * Appends one command header, and copies its key and value.
   *
   * @param parts - The number of sub-commands that will follow.
   * @param number - The command's numeric argument. A safe integer, encoded as two's complement.
   */
  add(kind: number, flags: number, parts: number, key: Bytes, value: Bytes = NO_BYTES, number = 0): void {
    const keyBytes = this.#data.append(key);
    const valueBytes = this.#data.append(value);
    const at = this.#words.length;
    const words = this.#words.room(HEADER_WORDS);
    const high = number === 0 ? 0 : Math.floor(number / TWO_32);
    words[at] = kind | (flags << 8) | (parts << 16);
    words[at + 1] = keyBytes;
    words[at + 2] = valueBytes;
    words[at + 3] = 0;
    words[at + 4] = number - high * TWO_32;
    words[at + 5] = high;
    this.#words.length = at + HEADER_WORDS;
  }

  /** Returns the key length of the most recently added command. */
  lastKeyBytes(): number {
    return this.#words.room(0)[this.#words.length - HEADER_WORDS + 1] ?? 0;
  }

  lastValueBytes(): number {
    return this.#words.room(0)[this.#words.length - HEADER_WORDS + 2] ?? 0;
  }

  mark(): Mark {
    return { headers: this.headers, dataBytes: this.#data.length };
  }

  /** Discards everything that was added after the given position. */
  rollBack(headers: number, dataBytes: number): void {
    this.#words.length = headers * HEADER_WORDS;
    this.#data.length = dataBytes;
  }

  clear(): void {
    this.rollBack(0, 0);
  }

  copyHeaders(frame: Uint8Array, at: number, from: number, to: number): number {
    return this.#words.copyTo(frame, at, from * HEADER_WORDS, to * HEADER_WORDS);
  }

  copyData(frame: Uint8Array, at: number, from: number, to: number): number {
    return this.#data.copyTo(frame, at, from, to);
  }
}

/**
 * Allocates a write frame and fills in its FlatBuffers layout. The caller must still copy in the commands and call
 * `stampSession` and `stampRequest`.
 */
export function emptyWriteFrame(headers: number, dataBytes: number): Buffer {
  const frame = Buffer.allocUnsafe(FRAME_HEADER_BYTES + BATCH_BYTES_EMPTY + headers * COMMAND_HEADER_BYTES + dataBytes);
  const body = FRAME_HEADER_BYTES;
  frame.fill(0, 0, body + HEADERS_AT);
  frame.writeUInt32LE(20, body);
  writeVtable(frame, body + 4);
  frame.writeInt32LE(16, body + 20);
  frame.writeUInt32LE(HEADERS_AT - 4 - 56, body + 56);
  const dataAt = HEADERS_AT + headers * COMMAND_HEADER_BYTES;
  frame.writeUInt32LE(dataAt - 60, body + 60);
  frame.writeUInt32LE(headers, body + HEADERS_AT - 4);
  frame.writeUInt32LE(dataBytes, body + dataAt);
  return frame;
}

function writeVtable(frame: Buffer, at: number): void {
  // The vtable size, the table size, then the offsets of session, sequence, acknowledged, secret, headers and data.
  const words = [16, 44, 4, 12, 20, 28, 36, 40];
  for (let i = 0; i < words.length; i++) frame.writeUInt16LE(words[i] ?? 0, at + 2 * i);
}

/** The offset of the first command header in a write frame. */
export const WRITE_FRAME_HEADERS_AT = FRAME_HEADER_BYTES + HEADERS_AT;

export function writeFrameDataAt(headers: number): number {
  return WRITE_FRAME_HEADERS_AT + headers * COMMAND_HEADER_BYTES + 4;
}

/** A session id, and the secret that proves ownership of the session: 8 random bytes that are not all zero. */
export interface SessionName {
  /** The revision of the command that registered the session. */
  readonly id: number;
  readonly secret: Uint8Array;
}

/**
 * Generates the secret for a new session.
 *
 * @param random - A seeded generator, for simulations. Default: the operating system's generator.
 */
export function drawSecret(random?: Random): Uint8Array {
  const secret = random === undefined ? randomBytes(8) : Buffer.alloc(8);
  if (random !== undefined) for (const at of [0, 4]) secret.writeUInt32LE(Math.floor(random() * TWO_32), at);
  secret[0] = (secret[0] ?? 0) | 1; // an all-zero secret means "no session"
  return secret;
}

/** Writes the session fields into the body. They must be identical in every retry of the batch. */
export function stampSession(frame: Buffer, session: SessionName, sequence: number, acknowledged: number): void {
  putU64(frame, FRAME_HEADER_BYTES + 24, session.id);
  putU64(frame, FRAME_HEADER_BYTES + 32, sequence);
  putU64(frame, FRAME_HEADER_BYTES + 40, acknowledged);
  frame.set(session.secret, FRAME_HEADER_BYTES + SECRET_AT);
}

/** Writes the frame header. It is not part of the batch, and is rewritten for every retry. */
export function stampRequest(
  frame: Uint8Array,
  kind: number,
  request: number,
  deadlineMs: number,
  group = DEFAULT_GROUP,
): void {
  writeFrameHeader(frame, 0, kind, group, request, deadlineMs);
}

/** Encodes a write frame that has one command and no session. */
export function loneCommandFrame(
  group: number,
  kind: number,
  key: Bytes,
  { flags = 0, value, number }: Partial<Pick<DecodedCommand, 'flags' | 'value' | 'number'>> = {},
): Buffer {
  const scratch = new CommandScratch();
  scratch.add(kind, flags, 0, key, value, number);
  const frame = emptyWriteFrame(1, scratch.dataBytes);
  scratch.copyHeaders(frame, WRITE_FRAME_HEADERS_AT, 0, 1);
  scratch.copyData(frame, writeFrameDataAt(1), 0, scratch.dataBytes);
  stampRequest(frame, FRAME.write, 0, 0, group);
  return frame;
}

/** Encodes the batch that registers a session. */
export function registerFrame(secret: Uint8Array): Buffer {
  const frame = loneCommandFrame(DEFAULT_GROUP, COMMAND.register, NO_BYTES);
  frame.set(secret, FRAME_HEADER_BYTES + SECRET_AT);
  return frame;
}

/** The fields of a CommandBatch that can be read without decoding its commands. */
export interface BatchHead {
  readonly session: number;
  readonly sequence: number;
  readonly acknowledged: number;
  /** The number of command headers, including those of sub-commands. */
  readonly headers: number;
}

/**
 * Decodes the summary of a batch. It validates only the outer table, because Rust validates the commands.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function decodeBatchHead(body: Uint8Array): BatchHead {
  const table = new TableReader(body);
  const headers = table.vector(4, COMMAND_HEADER_BYTES).count;
  table.vector(5, 1);
  return { session: table.u64(0), sequence: table.u64(1), acknowledged: table.u64(2), headers };
}

/** Returns the batch's session secret as 16 hex digits. Used by tools and tests. */
export function decodeSecret(body: Uint8Array): string {
  return new TableReader(body).hex(3);
}

/**
 * One command or sub-command. `key` and `value` share memory with the frame body. `parts` is the number of sub-commands
 * that follow, and `number` is the numeric argument (see proto/command.fbs).
 */
export interface DecodedCommand {
  readonly kind: number;
  readonly flags: number;
  readonly parts: number;
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly number: number;
}

/**
 * Decodes all commands and sub-commands of a batch, in order.
 *
 * @throws ERAFT_BAD_REQUEST if the lengths in the headers do not match the data.
 */
export function decodeCommands(body: Uint8Array): DecodedCommand[] {
  const table = new TableReader(body);
  const headers = table.vector(4, COMMAND_HEADER_BYTES);
  const data = table.vector(5, 1);
  const commands: DecodedCommand[] = [];
  let at = data.start;
  const end = data.start + data.count;
  for (let i = 0; i < headers.count; i++) {
    const h = headers.start + i * COMMAND_HEADER_BYTES;
    const keyEnd = at + u32At(table.bytes, h + 4);
    const valueEnd = keyEnd + u32At(table.bytes, h + 8);
    if (valueEnd > end) throw malformed('a command extends past the end of the data');
    commands.push({
      kind: table.bytes[h] ?? 0,
      flags: table.bytes[h + 1] ?? 0,
      parts: u16At(table.bytes, h + 2),
      key: body.subarray(at, keyEnd),
      value: body.subarray(keyEnd, valueEnd),
      number: readI64(table.bytes, h + 16),
    });
    at = valueEnd;
  }
  if (at !== end) throw malformed('trailing data after the last command');
  return commands;
}

function putU64(frame: Buffer, at: number, value: number): void {
  frame.writeUInt32LE(value % TWO_32, at);
  frame.writeUInt32LE(Math.floor(value / TWO_32), at + 4);
}

assertLittleEndian();

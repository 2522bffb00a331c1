// Helpers for the two-phase commit of cross-shard transactions. One shard, the coordinator, executes the transaction.
// In the prepare step, each other shard (a participant) locks its keys and returns their values, the read set. It later
// applies the coordinator's changes, the write set, and unlocks the keys.
//
// Both sets travel as payloads that Rust encodes (native/core/src/store/txn/payload.rs), and only their header is
// decoded here. Keys and lock names are latin1 strings, which compare in the same order as their bytes.

import { fromLatin1, toLatin1 } from '../base/bytes.js';
import { KeyedMap } from '../base/keyed-hash.js';
import { UINT32_MAX } from '../base/limits.js';
import { COMMAND, COMMAND_FLAG, countRangeConditions, decodeCommands } from './command-batch.js';
import { malformed } from './table-reader.js';

const LOCK_ID_BYTES = 16;
const COUNT_OFFSET = 24;
export const PAYLOAD_HEADER_BYTES = 28;
/** Takes the place of the `WANTS` bits in the lock request for a gap. */
const GAP_TAG = 4;
/** Starts a *fetch*: a prepare step that locks nothing, and returns more pages under an existing lock. */
export const FETCH_TAG = 0xff;
/** A participant ignores the rest of a longer page hint (native/core/src/store/txn/page_hint.rs). */
const PAGE_HINT_BYTES_MAX = 256 * 1024;
/** The size limit for the keys of one prepare step. Remaining keys are sent in a further step. */
const LOCK_REQUESTS_BYTES_MAX = 1024 * 1024;

/**
 * The size of the `LockPriority` (kv/locks/lock-queue.ts) that precedes the lock requests in a prepare step. The
 * participant's leader removes it before it proposes the step.
 */
export const LOCK_PRIORITY_BYTES = 14;

/**
 * Marks a decide step as a *wound* request, which asks the coordinator to release the lock and queue for it again,
 * unless it has already proposed the transaction. Such a step never enters a log.
 */
export const DECIDE_FLAG_WOUND = 1;

/** The bits that tell what a coordinator needs to know about a key that it locks. `value` includes revision and TTL. */
export const WANTS = { nothing: 0, value: 1, existence: 2, pages: 8 } as const;

function wantsOf(kind: number, flags: number): number {
  if (kind === COMMAND.redis || kind === COMMAND.uses) return WANTS.value | WANTS.pages;
  if (kind !== COMMAND.put && kind !== COMMAND.delete) return WANTS.value;
  if ((flags & (COMMAND_FLAG.previous | COMMAND_FLAG.keepTtl)) !== 0) return WANTS.value;
  return (flags & COMMAND_FLAG.returnResult) !== 0 ? WANTS.existence : WANTS.nothing;
}

/**
 * Returns the keys of a batch, each with the `WANTS` bits of all commands that use it.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function decodeBatchKeys(body: Uint8Array): KeyedMap<string, number> {
  const keys = new KeyedMap<string, number>();
  const bytes = Buffer.from(body.buffer, body.byteOffset, body.length);
  for (const { kind, flags, key } of decodeCommands(body)) {
    if (key.length === 0 || kind === COMMAND.countIs) continue;
    const offset = key.byteOffset - body.byteOffset;
    const latin1Key = bytes.toString('latin1', offset, offset + key.length);
    keys.set(latin1Key, (keys.get(latin1Key) ?? 0) | wantsOf(kind, flags));
  }
  return keys;
}

/** Returns the page hints of the Redis requests in the batches, concatenated for each key. @throws ERAFT_BAD_REQUEST */
export function decodePageHints(bodies: readonly Uint8Array[]): KeyedMap<string, string> {
  const hints = new KeyedMap<string, string>();
  for (const { kind, key, value } of bodies.flatMap((body) => decodeCommands(body)))
    if (kind === COMMAND.uses && value.length > 0)
      hints.set(toLatin1(key), (hints.get(toLatin1(key)) ?? '') + toLatin1(value));
  return hints;
}

/** A non-empty range whose keys are counted until they exceed `count`. An empty `end` means unbounded. */
export interface CountedRange {
  readonly first: string;
  readonly end: string;
  readonly count: number;
}

/** Returns the non-empty ranges of a batch's conditions. @throws ERAFT_BAD_REQUEST */
export function decodeBatchRanges(body: Uint8Array): CountedRange[] {
  if (countRangeConditions(body) === 0) return [];
  return decodeCommands(body)
    .filter(({ kind }) => kind === COMMAND.countIs)
    .map(({ key, value, number }) => ({ first: toLatin1(key) || '\0', end: toLatin1(value), count: number }))
    .filter(({ first, end }) => end === '' || first < end);
}

/**
 * Encodes the value of a prepare command, with as many of the sorted `keys` as fit. A key in `gaps` stands for the
 * range that starts there (kv/txn/lock-plan.ts). `decode_lock_requests` in payload.rs describes the format.
 */
export function encodeLockRequests(
  keys: readonly string[],
  wants: (key: string) => number,
  gaps?: KeyedMap<string, CountedRange>,
  pageHint?: (key: string) => string | undefined,
): Buffer {
  let text = '';
  for (const key of keys) {
    if (text.length > LOCK_REQUESTS_BYTES_MAX) break;
    const gap = gaps?.get(key);
    const tag = gap === undefined ? wants(key) : GAP_TAG;
    text += String.fromCharCode(tag) + u16Text(key.length) + key;
    if (gap !== undefined) text += u16Text(gap.end.length) + gap.end + u32Text(Math.min(gap.count, UINT32_MAX));
    else if ((tag & WANTS.pages) !== 0) {
      const hint = pageHint?.(key)?.slice(0, PAGE_HINT_BYTES_MAX) ?? '';
      text += u32Text(hint.length) + hint;
    }
  }
  return fromLatin1(text);
}

function u16Text(number: number): string {
  return String.fromCharCode(number & 0xff, number >> 8);
}

function u32Text(number: number): string {
  return u16Text(number & 0xffff) + u16Text(number >>> 16);
}

/** Decodes the value of a prepare command. `keys` includes the first key of each gap. */
export function decodeLockRequests(value: Uint8Array): { keys: string[]; gaps: [first: string, end: string][] } {
  const [text, keys, gaps] = [toLatin1(value), [] as string[], [] as [string, string][]];
  let offset = 0;
  const readU16 = (): number => (value[offset++] ?? 0) + ((value[offset++] ?? 0) << 8);
  const readText = (length: number): string => {
    offset += length;
    return text.slice(offset - length, offset);
  };
  const readKey = (): string => readText(readU16());
  while (offset < text.length && value[offset] !== FETCH_TAG) {
    const [tag = 0, key] = [value[offset++], readKey()];
    keys.push(key);
    if ((tag & WANTS.pages) !== 0) readText(readU16() + readU16() * 0x1_0000); // the page hint
    if (tag !== GAP_TAG) continue;
    gaps.push([key, readKey()]);
    offset += 4; // the count
  }
  return { keys, gaps };
}

/**
 * Returns the name of the participant's lock (a 16-byte id that covers all of its locked keys), and a count. In a read
 * set, `count` is the number of keys. A write set may span several payloads, and `count` is the number that follow this
 * one.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function decodeTxnPayloadHeader(payload: Uint8Array): { readonly name: string; readonly count: number } {
  if (payload.length < PAYLOAD_HEADER_BYTES) throw malformed('truncated transaction payload header');
  const count = new DataView(payload.buffer, payload.byteOffset).getUint32(COUNT_OFFSET, true);
  return { name: toLatin1(payload.subarray(0, LOCK_ID_BYTES)), count };
}

/**
 * Divides the result of a prepare step into its read set and, if the last key has more pages, the value of the fetch
 * that returns them. That value follows the payload's header, after `FETCH_TAG` and its length as a u32.
 */
export function splitFetch(result: Uint8Array): { readonly bytes: Uint8Array; readonly fetch?: Uint8Array } {
  const start = PAYLOAD_HEADER_BYTES + 5;
  if (result[PAYLOAD_HEADER_BYTES] !== FETCH_TAG || result.length < start) return { bytes: result };
  const end = start + new DataView(result.buffer, result.byteOffset).getUint32(start - 4, true);
  const bytes = Buffer.concat([result.subarray(0, PAYLOAD_HEADER_BYTES), result.subarray(end)]);
  return { bytes, fetch: result.subarray(start, end) };
}

/** Returns a write set that releases the lock `name` without changing any key. */
export function emptyWriteSet(name: string): Buffer {
  // `concat` pads the rest of the header with zeros.
  return Buffer.concat([fromLatin1(name)], PAYLOAD_HEADER_BYTES);
}

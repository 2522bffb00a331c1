// Helpers for the two-phase commit of cross-shard transactions. One shard, the coordinator, executes the transaction.
// In the prepare step, each other shard (a participant) locks its keys and returns their values, the read set. It later
// applies the coordinator's changes, the write set, and unlocks the keys.
//
// Both sets travel as payloads that Rust encodes (native/core/src/store/txn/payload.rs), and only their header is
// decoded here. Keys and lock names are latin1 strings, which compare in the same order as their bytes.

import { fromLatin1, toLatin1 } from '../base/bytes.js';
import { KeyedMap } from '../base/keyed-hash.js';
import { COMMAND, COMMAND_FLAG, decodeCommands } from './command-batch.js';
import { malformed } from './table-reader.js';

const LOCK_ID_BYTES = 16;
const COUNT_OFFSET = 24;
export const PAYLOAD_HEADER_BYTES = 28;
const LOCK_REQUEST_HEADER_BYTES = 3;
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
export const WANTS = { nothing: 0, value: 1, existence: 2 } as const;

function wantsOf(kind: number, flags: number): number {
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
    if (key.length === 0) continue;
    const offset = key.byteOffset - body.byteOffset;
    const latin1Key = bytes.toString('latin1', offset, offset + key.length);
    keys.set(latin1Key, (keys.get(latin1Key) ?? 0) | wantsOf(kind, flags));
  }
  return keys;
}

/**
 * Encodes the value of a prepare command, with as many of the sorted `keys` as fit. Each key is encoded as `| wants
 * u8 | length u16 | key |`.
 */
export function encodeLockRequests(keys: readonly string[], wants: (key: string) => number): Buffer {
  let text = '';
  for (const key of keys) {
    if (text.length > LOCK_REQUESTS_BYTES_MAX) break;
    text += String.fromCharCode(wants(key), key.length & 0xff, key.length >> 8) + key;
  }
  return fromLatin1(text);
}

export function decodeLockRequests(value: Uint8Array): string[] {
  const [text, keys] = [toLatin1(value), [] as string[]];
  // `offset` is the start of a key. The two bytes before it hold the key's length.
  for (let offset = LOCK_REQUEST_HEADER_BYTES; offset < text.length; ) {
    const end = offset + text.charCodeAt(offset - 2) + (text.charCodeAt(offset - 1) << 8);
    keys.push(text.slice(offset, end));
    offset = end + LOCK_REQUEST_HEADER_BYTES;
  }
  return keys;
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

/** Returns a write set that releases the lock `name` without changing any key. */
export function emptyWriteSet(name: string): Buffer {
  // `concat` pads the rest of the header with zeros.
  return Buffer.concat([fromLatin1(name)], PAYLOAD_HEADER_BYTES);
}

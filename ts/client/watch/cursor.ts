// Watch cursors. A cursor holds one position in the change log of each shard that the watch covers.
//
// The text form starts with the cluster id and the end key of the watched range. One `ShardCursor` follows for each
// shard. Keys are in base64url:
//
// ```text
// cluster ~ end ~ group . position . first . nextUnsentKey ~ …
// ```
import { compareBytes, equalBytes } from '../../base/bytes.js';
import { isBeforeEnd, type KeyRange } from '../../base/key-range.js';
import { UINT32_MAX } from '../../base/limits.js';
import type { ChangeLogPosition } from '../../proto/change-frames.js';
import { SMALLEST_KEY } from '../../proto/command-batch.js';

/**
 * The part of a watch that lies in one shard: the key range `[first, end)`, the shard's Raft `group`, and the
 * `position` in its change log.
 */
export interface ShardCursor extends ChangeLogPosition, KeyRange {
  /**
   * The key at which the watch continues its initial scan, which sends the keys that existed when it started. Absent if
   * that scan is complete or was not requested.
   */
  readonly nextUnsentKey?: Uint8Array | undefined;
}

const EMPTY = new Uint8Array(0);
/** Captures, in order: `group`, `position`, `first` and `nextUnsentKey`. */
const SHARD_CURSOR_PATTERN = /^([1-9]\d{0,9})\.(\d{1,15})\.([\w-]*)\.([\w-]*)$/;

/**
 * Returns the smallest valid key of a range. An empty `first` means that the range has no lower bound, but the empty
 * key itself is not valid.
 */
export function firstKeyOf({ first }: KeyRange): Uint8Array {
  return first.length > 0 ? first : SMALLEST_KEY;
}

/**
 * Applies a shard split to a cursor, and returns the one or two cursors that replace it. Keys from `splitKey` upward
 * continue in the new shard, `group`, at the start of its change log.
 */
export function splitShardCursor(shardCursor: ShardCursor, splitKey: Uint8Array, group: number): ShardCursor[] {
  const { first, end, nextUnsentKey } = shardCursor;
  if (!isBeforeEnd(splitKey, end)) return [shardCursor];
  if (compareBytes(splitKey, first) <= 0) return [{ ...shardCursor, group, position: 0 }];
  const isScanInLowerHalf = nextUnsentKey !== undefined && compareBytes(nextUnsentKey, splitKey) < 0;
  return [
    { ...shardCursor, end: splitKey, nextUnsentKey: isScanInLowerHalf ? nextUnsentKey : undefined },
    {
      ...shardCursor,
      group,
      position: 0,
      first: splitKey,
      nextUnsentKey: isScanInLowerHalf ? splitKey : nextUnsentKey,
    },
  ];
}

/** @param shardCursors - Must be in ascending key order, without gaps. */
export function encodeCursor(shardCursors: readonly ShardCursor[]): string {
  const toBase64Url = (key: Uint8Array): string => Buffer.from(key).toString('base64url');
  const { cluster = '', end = EMPTY } = shardCursors.at(-1) ?? {};
  const segments = shardCursors.map(({ group, position, first, nextUnsentKey = EMPTY }) =>
    [group, position, toBase64Url(first), toBase64Url(nextUnsentKey)].join('.'),
  );
  return [cluster, toBase64Url(end), ...segments].join('~');
}

/** Returns the number of shards in an encoded cursor: its segments, minus the cluster id and the end key. */
export function countCursorShards(cursor: string): number {
  return cursor.split('~').length - 2;
}

/**
 * Parses a cursor, and checks that it covers exactly `range`.
 *
 * @throws TypeError if it is malformed, or RangeError if it belongs to another range.
 */
export function decodeCursor(cursor: unknown, range: KeyRange): ShardCursor[] {
  const invalidCursor = (): TypeError =>
    new TypeError('invalid cursor: pass an unmodified cursor string from a watch batch');
  const fromBase64Url = (text = ''): Uint8Array => new Uint8Array(Buffer.from(text, 'base64url'));
  const [cluster = '', encodedEnd, ...segments] = typeof cursor === 'string' ? cursor.split('~') : [];
  // A cluster id is 32 hexadecimal digits.
  if (!/^[\da-f]{32}$/.test(cluster) || segments.length === 0) throw invalidCursor();
  const matches = segments.map((text) => SHARD_CURSOR_PATTERN.exec(text));
  const shardCursors = matches.map((match, i) => {
    if (match === null) throw invalidCursor();
    const group = Number(match[1]);
    if (group > UINT32_MAX) throw invalidCursor();
    const nextUnsentKey = fromBase64Url(match[4]);
    return {
      cluster,
      group,
      position: Number(match[2]),
      first: fromBase64Url(match[3]),
      // Each shard ends at the first key (capture 3) of the next one.
      end: fromBase64Url(matches[i + 1]?.[3] ?? encodedEnd),
      nextUnsentKey: nextUnsentKey.length === 0 ? undefined : nextUnsentKey,
    };
  });
  const isAscending =
    shardCursors.length === 1 ||
    shardCursors.every(
      ({ first, end }, i) => compareBytes(first, end) < 0 || (end.length === 0 && i === shardCursors.length - 1),
    );
  const hasDistinctGroups = new Set(shardCursors.map(({ group }) => group)).size === shardCursors.length;
  if (!isAscending || !hasDistinctGroups || !shardCursors.every(isScanKeyInRange)) throw invalidCursor();
  if (!equalBytes(shardCursors[0]?.first ?? EMPTY, range.first) || !equalBytes(fromBase64Url(encodedEnd), range.end))
    throw new RangeError('the cursor belongs to a watch of different keys: pass the same key, prefix or range');
  return shardCursors;
}

function isScanKeyInRange({ first, end, nextUnsentKey }: ShardCursor): boolean {
  if (nextUnsentKey === undefined || equalBytes(nextUnsentKey, first)) return true;
  return compareBytes(first, nextUnsentKey) < 0 && (end.length === 0 || compareBytes(nextUnsentKey, end) <= 0);
}

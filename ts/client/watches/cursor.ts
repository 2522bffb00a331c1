// Watch cursors. A cursor holds one position in the change log of each shard that the watch covers.
//
// In the text form, the fields after `end` are repeated for each shard, and keys are in base64url:
//
// ```text
// cluster ~ end ~ group . position . first . unsent ~ …
// ```
import { compareBytes, equalBytes } from '../../base/bytes.js';
import { UINT32_MAX } from '../../base/limits.js';
import type { HistoryPlace } from '../../proto/change-frames.js';
import { FIRST_KEY } from '../../proto/command-batch.js';
import type { Range } from '../range.js';

/** The key range and change-log position of a watch within one shard. */
export interface Trail extends HistoryPlace, Range {
  /**
   * The key at which the initial scan of existing keys continues. Empty if that scan is complete or was not requested.
   */
  readonly unsent: Uint8Array;
}

const NONE = new Uint8Array(0);
const TRAIL = /^([1-9]\d{0,9})\.(\d{1,15})\.([\w-]*)\.([\w-]*)$/;

/** Returns the smallest valid key of a range. An unbounded range starts with the empty key, which is not valid. */
export function firstKeyOf({ first }: Range): Uint8Array {
  return first.length > 0 ? first : FIRST_KEY;
}

/** Applies a shard split to a cursor: keys from `key` upward continue at the start of the change log of `group`. */
export function splitTrail(trail: Trail, key: Uint8Array, group: number): Trail[] {
  const { first, end, unsent } = trail;
  if (end.length > 0 && compareBytes(end, key) <= 0) return [trail];
  if (compareBytes(key, first) <= 0) return [{ ...trail, group, position: 0 }];
  const isInLower = unsent.length > 0 && compareBytes(unsent, key) < 0;
  return [
    { ...trail, end: key, unsent: isInLower ? unsent : NONE },
    { ...trail, group, position: 0, first: key, unsent: isInLower ? key : unsent },
  ];
}

/** @param shardCursors - Must be in ascending key order, without gaps. */
export function encodeCursor(trails: readonly Trail[]): string {
  const text = (key: Uint8Array): string => Buffer.from(key).toString('base64url');
  const { cluster = '', end = NONE } = trails.at(-1) ?? {};
  const each = trails.map(({ group, position, first, unsent }) =>
    [group, position, text(first), text(unsent)].join('.'),
  );
  return [cluster, text(end), ...each].join('~');
}

/** Returns the number of shards in an encoded cursor. */
export function shardsIn(cursor: string): number {
  return cursor.split('~').length - 2;
}

/**
 * Parses a cursor, and checks that it covers exactly `range`.
 *
 * @throws TypeError if it is malformed, or RangeError if it belongs to another range.
 */
export function decodeCursor(cursor: unknown, range: Range): Trail[] {
  const noCursor = (): TypeError => new TypeError('invalid cursor: pass an unmodified cursor string from a watch batch');
  const bytes = (text = ''): Uint8Array => new Uint8Array(Buffer.from(text, 'base64url'));
  const [cluster = '', last, ...each] = typeof cursor === 'string' ? cursor.split('~') : [];
  if (!/^[\da-f]{32}$/.test(cluster) || each.length === 0) throw noCursor();
  const fields = each.map((text) => TRAIL.exec(text));
  const trails = fields.map((found, i) => {
    const [group, position] = [Number(found?.[1]), Number(found?.[2])];
    if (found === null || group > UINT32_MAX) throw noCursor();
    return {
      cluster,
      group,
      position,
      first: bytes(found[3]),
      end: bytes(fields[i + 1]?.[3] ?? last),
      unsent: bytes(found[4]),
    };
  });
  const ascends =
    trails.length === 1 ||
    trails.every(({ first, end }, i) => compareBytes(first, end) < 0 || (end.length === 0 && i === trails.length - 1));
  if (!ascends || !trails.every(staysWithin) || new Set(trails.map(({ group }) => group)).size < trails.length)
    throw noCursor();
  if (!equalBytes(trails[0]?.first ?? NONE, range.first) || !equalBytes(bytes(last), range.end))
    throw new RangeError('the cursor belongs to a watch of different keys: pass the same key, prefix or range');
  return trails;
}

function staysWithin({ first, end, unsent }: Trail): boolean {
  if (unsent.length === 0 || equalBytes(unsent, first)) return true;
  return compareBytes(first, unsent) < 0 && (end.length === 0 || compareBytes(unsent, end) <= 0);
}

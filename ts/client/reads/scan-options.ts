// Validates the options of a scan, and resolves its bounds and cursor to a range of stored keys.
import type { KeyRange } from '../../base/key-range.js';
import { wrongType } from '../../base/known-options.js';
import { LIMITS } from '../../base/limits.js';
import { CONSISTENCY } from '../../proto/read-batch.js';
import type { EntryCodec } from '../entry-codec.js';
import type { ScanOptions } from '../key-value.js';
import {
  CALL_OPTION_NAMES,
  READ_OPTION_NAMES,
  resolveReadMode,
  validateFlag,
  validateInteger,
  validateOptionNames,
  validateSignal,
  validateTimeout,
} from '../options.js';
import { BOUNDS } from '../range.js';
import { rangeAfterCursor } from './scan-cursor.js';

/** An internal option of scans, which sets `ScanRequest.query`. */
export const QUERY = Symbol('query');

/** The validated options of a scan. */
export interface ScanPlan {
  readonly range: KeyRange;
  readonly linearizable: boolean;
  readonly minRevision: number;
  readonly reverse: boolean;
  readonly keysOnly: boolean;
  readonly onInvalid: ScanOptions['onInvalid'];
  readonly skipLocks: boolean;
  readonly skipCollections: boolean;
  readonly query: Uint8Array | undefined;
  readonly snapshot: boolean;
  /** Infinity if there is no limit. */
  readonly limit: number;
  readonly pageBytes: number | undefined;
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

/** The options of `Snapshot.scan`, whose snapshot already determines the consistency. */
export const SNAPSHOT_SCAN_OPTION_NAMES = [
  ...BOUNDS,
  'reverse',
  'limit',
  'cursor',
  'pageBytes',
  'keysOnly',
  'skipLocks',
  'skipCollections',
  'onInvalid',
  ...CALL_OPTION_NAMES,
];
const OPTION_NAMES = [...new Set([...SNAPSHOT_SCAN_OPTION_NAMES, 'snapshot', ...READ_OPTION_NAMES])];

export function resolveScanOptions(
  codec: EntryCodec<unknown, unknown>,
  options: (ScanOptions<unknown> & { [QUERY]?: Uint8Array }) | undefined,
  defaultTimeoutMs: number,
): ScanPlan {
  validateOptionNames('scan', options, OPTION_NAMES);
  if (options?.limit !== undefined) validateInteger(options.limit, 'limit', /* min */ 0);
  const pageBytes = options?.pageBytes;
  if (pageBytes !== undefined) validateInteger(pageBytes, 'pageBytes', /* min */ 1, LIMITS.scanPageBytesMax);
  const mode = resolveReadMode(options);
  const range = codec.encodeRange(options ?? {});
  const reverse = validateFlag(options?.reverse, 'reverse');
  const cursor = options?.cursor ?? undefined;
  const onInvalid = options?.onInvalid;
  if (onInvalid !== undefined && typeof onInvalid !== 'function') throw wrongType('onInvalid', 'a function', onInvalid);
  return {
    range: cursor === undefined ? range : rangeAfterCursor(range, cursor, codec.namespace, reverse),
    linearizable: mode.consistency === CONSISTENCY.linearizable,
    minRevision: mode.minRevision,
    reverse,
    keysOnly: validateFlag(options?.keysOnly, 'keysOnly'),
    onInvalid,
    skipLocks: validateFlag(options?.skipLocks, 'skipLocks'),
    skipCollections: validateFlag(options?.skipCollections, 'skipCollections'),
    query: options?.[QUERY],
    snapshot: validateFlag(options?.snapshot, 'snapshot'),
    limit: options?.limit ?? Number.POSITIVE_INFINITY,
    pageBytes,
    timeoutMs: validateTimeout(options?.timeoutMs, defaultTimeoutMs),
    signal: validateSignal(options),
  };
}

import { compareBytes } from '../base/bytes.js';
import { decodeReadKeys } from '../proto/read-batch.js';
import { decodeScanRequest } from '../proto/scan-frames.js';
import type { GroupRange } from '../storage/index.js';

/**
 * Returns whether a shard with this key range contains all keys of a request. After a split it may no longer do so. An
 * empty `range.end` means unbounded. If `range.system` is true, the shard holds only cluster metadata and no user keys.
 */
export type CoversKeys = (range: GroupRange) => boolean;

/**
 * Returns the coverage check for a ReadBatch. `body` must not change while the check is in use.
 *
 * @throws EraftError ERAFT_BAD_REQUEST
 */
export function readKeyCoverage(body: Uint8Array): CoversKeys {
  const keys = decodeReadKeys(body);
  return ({ start, end, system }) =>
    !system && keys.every((key) => compareBytes(start, key) <= 0 && (end.length === 0 || compareBytes(key, end) < 0));
}

/**
 * Returns the coverage check for a ScanRequest. `body` must not change while the check is in use.
 *
 * @throws EraftError ERAFT_BAD_REQUEST
 */
export function scanKeyCoverage(body: Uint8Array): CoversKeys {
  const { first, end: scanEnd } = decodeScanRequest(body);
  return ({ start, end, system }) =>
    !system &&
    compareBytes(start, first) <= 0 &&
    (end.length === 0 || (scanEnd.length > 0 && compareBytes(scanEnd, end) <= 0));
}

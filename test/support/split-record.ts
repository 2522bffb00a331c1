import type { Split } from '../../ts/proto/split-record.js';
import { malformed } from '../../ts/proto/table-reader.js';

const VERSION = 1;
const HEADER_BYTES = 16;

/**
 * Decodes a split. `key` and `conf` share memory with `payload`.
 *
 * @throws ERAFT_BAD_REQUEST if the payload is invalid or has an unsupported version.
 */
export function decodeSplit(payload: Uint8Array): Split {
  if (payload.length < HEADER_BYTES) throw malformed('truncated split entry');
  const view = new DataView(payload.buffer, payload.byteOffset, payload.length);
  const [group, keyBytes, confBytes] = [4, 8, 12].map((offset) => view.getUint32(offset, true)) as [
    number,
    number,
    number,
  ];
  const keyEnd = HEADER_BYTES + keyBytes;
  const isValid = view.getUint32(0, true) === VERSION && group !== 0 && payload.length === keyEnd + confBytes;
  if (!isValid) throw malformed('the split entry has an invalid version, group id or length');
  return { group, key: payload.subarray(HEADER_BYTES, keyEnd), conf: payload.subarray(keyEnd) };
}

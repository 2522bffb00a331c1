// A revision probe is a minimal scan that is sent only to learn a shard's current revision.

import type { KeyRange } from '../base/key-range.js';
import { FRAME, writeFrameHeader } from '../proto/frame.js';
import { encodeScanRequest, type ScanRequest, SNAPSHOT } from '../proto/scan-frames.js';

const MINIMAL_SCAN = { reverse: false, keysOnly: true, limit: 1, pageBytes: 1, snapshot: SNAPSHOT.none };

export type ProbeMode = Pick<ScanRequest, 'linearizable' | 'minRevision'>;

/** Reads the revision on the leader, after ReadIndex has confirmed its leadership. */
export const LINEARIZABLE_PROBE: ProbeMode = { linearizable: true, minRevision: 0 };

/** Returns the request frame of a probe. The probe is rejected unless the group still has all keys of `range`. */
export function revisionProbeFrame(
  group: number,
  { first, end }: KeyRange,
  mode: ProbeMode,
  deadlineMs: number,
): Uint8Array {
  const frame = encodeScanRequest({ ...MINIMAL_SCAN, ...mode, first, end });
  writeFrameHeader(frame, /* offset */ 0, FRAME.scan, group, /* requestId */ 0, deadlineMs);
  return frame;
}

// A revision probe is a minimal scan that is sent only to learn a shard's current revision.
import { FRAME, writeFrameHeader } from '../proto/frame.js';
import { encodeScanRequest, type ScanRequest, SNAPSHOT } from '../proto/scan-frames.js';
import type { GroupRange } from '../storage/index.js';

const LEAST_PAGE = { reverse: false, keysOnly: true, limit: 1, pageBytes: 1, snapshot: SNAPSHOT.none };

export type LookMode = Pick<ScanRequest, 'linearizable' | 'minRevision'>;

/** Reads the revision on the leader, after a ReadIndex round. */
export const NEWEST: LookMode = { linearizable: true, minRevision: 0 };

/** Returns the request frame of a probe. The probe is rejected unless the group still has all keys of `range`. */
export function lookFrame(
  group: number,
  place: Pick<GroupRange, 'start' | 'end'>,
  mode: LookMode,
  deadlineMs: number,
): Uint8Array {
  const frame = encodeScanRequest({ ...LEAST_PAGE, ...mode, first: place.start, end: place.end });
  writeFrameHeader(frame, 0, FRAME.scan, group, 0, deadlineMs);
  return frame;
}

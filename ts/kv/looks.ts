// A scan that is made for its revision alone: how far is a shard?
import { FRAME, writeFrameHeader } from '../proto/frame.js';
import { encodeScanRequest, type ScanRequest, SNAPSHOT } from '../proto/scan-frames.js';
import type { GroupPlace } from '../storage/index.js';

const LEAST_PAGE = { reverse: false, keysOnly: true, limit: 1, pageBytes: 1, snapshot: SNAPSHOT.none };

export type LookMode = Pick<ScanRequest, 'linearizable' | 'minRevision'>;

/** At the leader, confirmed by a round. */
export const NEWEST: LookMode = { linearizable: true, minRevision: 0 };

/** The whole frame. It is refused unless the group still has all keys of `place`. */
export function lookFrame(
  group: number,
  place: Pick<GroupPlace, 'start' | 'end'>,
  mode: LookMode,
  deadlineMs: number,
): Uint8Array {
  const frame = encodeScanRequest({ ...LEAST_PAGE, ...mode, first: place.start, end: place.end });
  writeFrameHeader(frame, 0, FRAME.scan, group, 0, deadlineMs);
  return frame;
}

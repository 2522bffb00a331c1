// Reads the fields of a snapshot's header that TypeScript needs (docs/internals/snapshot-format.md).

import { u32At } from './integers.js';

const OFFSETS = { id: 56, index: 72, term: 80, time: 88, nextRevision: 104, system: 145, confLength: 148, conf: 176 };
const ID_BYTES = 16;

export interface SnapshotHeader {
  /** 32 random hexadecimal digits that identify the snapshot. */
  readonly id: string;
  /** The index, term and log time of the last entry that it covers. */
  readonly index: number;
  readonly term: number;
  readonly time: number;
  /** The lowest revision that a command after the snapshot can have. */
  readonly nextRevision: number;
  /** The group's encoded membership configuration, as the sender knew it, if it had one. */
  readonly conf: Uint8Array | undefined;
}

/**
 * `bytes` must be a header that the storage engine has written or verified. The result shares no memory with `bytes`.
 */
export function readSnapshotHeader(bytes: Uint8Array): SnapshotHeader {
  const u64At = (offset: number): number => u32At(bytes, offset) + u32At(bytes, offset + 4) * 2 ** 32;
  const confLength = u32At(bytes, OFFSETS.confLength);
  return {
    id: Buffer.from(bytes.subarray(OFFSETS.id, OFFSETS.id + ID_BYTES)).toString('hex'),
    index: u64At(OFFSETS.index),
    term: u64At(OFFSETS.term),
    time: u64At(OFFSETS.time),
    nextRevision: u64At(OFFSETS.nextRevision),
    conf: confLength === 0 ? undefined : new Uint8Array(bytes.subarray(OFFSETS.conf, OFFSETS.conf + confLength)),
  };
}

/** Returns whether the snapshot with this header holds system keys instead of client keys. */
export function holdsSystemKeys(header: Uint8Array): boolean {
  return header[OFFSETS.system] === 1;
}

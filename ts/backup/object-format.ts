// The names and contents of the objects in a backup location. docs/internals/backup-catalog.md specifies them.
import { crc32 } from 'node:zlib';
import { EraftError } from '../base/errors.js';
import { NAME_PREFIX, type StoredObject } from './target.js';

/** The identity and time of a restore point. Times are Unix milliseconds. */
export interface RestorePoint {
  /** Random, so that two writers never choose the same name. */
  readonly id: string;
  /** Higher than that of every point that its writer knew. It orders points without a clock. */
  readonly sequence: number;
  /** The point has every write that was acknowledged before this time. */
  readonly startedAtMs: number;
  /** The point has no write that began after this time. */
  readonly timeMs: number;
}

/** Everything that the name of a full or incremental backup says. */
export interface BackupDescription {
  readonly clusterId: string;
  readonly point: RestorePoint;
  /** The point that an incremental backup follows. Undefined for a full backup. */
  readonly previousId: string | undefined;
  /** True if the chain's full backup was still being uploaded, so that it may never have been completed. */
  readonly isProvisional: boolean;
}

export interface BackupObject extends BackupDescription, StoredObject {}

const NAME =
  /^eraft\.(\d{12})\.(\d{1,15})\.(\d{1,15})\.([\w-]+)\.([0-9a-f]{16})\.(?:full|([0-9a-f]{16})\.(provisional\.)?incremental)$/;

export function formatObjectName({ clusterId, point, previousId, isProvisional }: BackupDescription): string {
  const kind = previousId === undefined ? 'full' : `${previousId}.${isProvisional ? 'provisional.' : ''}incremental`;
  const sequence = String(point.sequence).padStart(12, '0');
  const name = NAME_PREFIX + [sequence, point.startedAtMs, point.timeMs, clusterId, point.id, kind].join('.');
  if (!NAME.test(name)) throw new RangeError(`${name} is not a valid name for a backup`);
  return name;
}

/** Returns undefined if the object is not a backup. */
export function parseObjectName({ name, bytes }: StoredObject): BackupObject | undefined {
  const [, sequence, startedAtMs, timeMs, clusterId, id, previousId, provisional] = NAME.exec(name) ?? [];
  if (clusterId === undefined || id === undefined) return undefined;
  const point = { id, sequence: Number(sequence), startedAtMs: Number(startedAtMs), timeMs: Number(timeMs) };
  return { name, bytes, clusterId, point, previousId, isProvisional: provisional !== undefined };
}

const MAGIC = Buffer.from('ERAFTOB1');
const FIXED_HEADER_BYTES = 16;
const POSITIONS_BYTES_MAX = 16 * 2 ** 20;
const TRAILER_BYTES = 4;

function uint32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32LE(value);
  return bytes;
}

/** Continues a CRC-32. Skips an empty array, whose data pointer may be null, which makes zlib reset the checksum. */
function extendChecksum(checksum: number, bytes: Uint8Array): number {
  return bytes.length === 0 ? checksum : crc32(bytes, checksum);
}

function damaged(name: string, reason: string): EraftError {
  return new EraftError(
    'ERAFT_DATA_DAMAGED',
    `the backup ${name} ${reason}. Replace it with an intact copy, or choose a restore point that does not need it.`,
  );
}

/** Wraps a backup file. Both checksums cover the name, which detects an object that was replaced by another one. */
export async function* encodeObject(
  name: string,
  positions: string,
  file: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  const encoded = Buffer.from(positions);
  let checksum = crc32(name);
  yield Buffer.concat([MAGIC, uint32(encoded.length), uint32(extendChecksum(checksum, encoded)), encoded]);
  for await (const chunk of file) {
    checksum = extendChecksum(checksum, chunk);
    yield chunk;
  }
  yield uint32(checksum);
}

/** Returns undefined if `bytes` does not hold the whole header yet. */
function decodeHeader(name: string, bytes: Buffer): { positions: string; end: number } | undefined {
  if (bytes.length < FIXED_HEADER_BYTES) return undefined;
  const length = bytes.readUInt32LE(8);
  if (!MAGIC.equals(bytes.subarray(0, 8)) || length > POSITIONS_BYTES_MAX) throw damaged(name, 'has an unknown format');
  const end = FIXED_HEADER_BYTES + length;
  if (bytes.length < end) return undefined;
  const positions = bytes.subarray(FIXED_HEADER_BYTES, end);
  if (extendChecksum(crc32(name), positions) !== bytes.readUInt32LE(12))
    throw damaged(name, 'is damaged, or has the contents of another backup');
  return { positions: positions.toString(), end };
}

/** Reads only the start of the object. */
export async function decodePositions(name: string, object: AsyncIterable<Uint8Array>): Promise<string> {
  let pending = Buffer.alloc(0);
  for await (const chunk of object) {
    pending = Buffer.concat([pending, chunk]);
    const header = decodeHeader(name, pending);
    if (header !== undefined) return header.positions;
  }
  throw damaged(name, 'is truncated');
}

/** Yields the backup file in an object. The bytes are verified only when the stream has ended. */
export async function* decodeFile(name: string, object: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let pending = Buffer.alloc(0);
  let checksum: number | undefined;
  for await (const chunk of object) {
    pending = Buffer.concat([pending, chunk]);
    if (checksum === undefined) {
      const header = decodeHeader(name, pending);
      if (header === undefined) continue;
      pending = pending.subarray(header.end);
      checksum = crc32(name);
    }
    const data = pending.subarray(0, -TRAILER_BYTES);
    pending = pending.subarray(data.length);
    checksum = extendChecksum(checksum, data);
    yield data;
  }
  if (checksum === undefined || !pending.equals(uint32(checksum))) throw damaged(name, 'is damaged or truncated');
}

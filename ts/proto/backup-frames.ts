// Copies of everything: BackupRequest and BackupReply, part by part; CompactRequest and CompactReply.
import { Builder } from 'flatbuffers';
import { DEFAULT_GROUP, FRAME, frameOf } from './frame.js';
import * as wire from './generated/client.js';
import { malformed, TableReader } from './table.js';

export interface BackupRequest {
  /** Drawn by the client, below 2^53. */
  readonly backup: number;
  /** Who makes it; 0: whoever gets this request. */
  readonly replica: number;
  /** 0, 1, 2 and so on; the last one again when its answer was lost. */
  readonly part: number;
  /** Between nodes: the cut of which the shard that the frame names is wanted. 0: all shards, of now. */
  readonly cut?: number;
}

/** A `part`: nothing more is wanted. */
export const NO_PART = 0xffff_ffff;

export interface BackupReply {
  readonly replica: number;
  /** The next bytes of the file; none: that was all of it. */
  readonly data: Uint8Array;
}

export function encodeBackupRequest(
  { backup, replica, part, cut = 0 }: BackupRequest,
  group = DEFAULT_GROUP,
): Uint8Array {
  const b = new Builder(64);
  wire.BackupRequest.startBackupRequest(b);
  wire.BackupRequest.addBackup(b, BigInt(backup));
  wire.BackupRequest.addReplica(b, replica);
  wire.BackupRequest.addPart(b, part);
  wire.BackupRequest.addCut(b, BigInt(cut));
  b.finish(wire.BackupRequest.endBackupRequest(b));
  return frameOf(FRAME.backup, group, 0, 0, b.asUint8Array());
}

export function decodeBackupRequest(body: Uint8Array): BackupRequest {
  const table = new TableReader(body);
  return { backup: table.u64(0), replica: table.u32(1), part: table.u32(2), cut: table.u64(3) };
}

export function encodeBackupReply(reply: BackupReply, group: number, request: number): Uint8Array {
  const b = new Builder(reply.data.length + 64);
  const data = wire.BackupReply.createDataVector(b, reply.data);
  wire.BackupReply.startBackupReply(b);
  wire.BackupReply.addReplica(b, reply.replica);
  wire.BackupReply.addData(b, data);
  b.finish(wire.BackupReply.endBackupReply(b));
  return frameOf(FRAME.backupPart, group, request, 0, b.asUint8Array());
}

/** `data` is a view of the body. */
export function decodeBackupReply(body: Uint8Array): BackupReply {
  const table = new TableReader(body);
  const { start, count } = table.vector(1, 1);
  return { replica: table.u32(0), data: table.bytes.subarray(start, start + count) };
}

/** How far one replica is with the snapshot that it was asked for. */
export interface Compaction {
  readonly replica: number;
  readonly state: 'making' | 'made' | 'failed' | 'unreachable';
  /** Of a snapshot that was made: its last log index, and its size. */
  readonly index?: number;
  readonly bytes?: number;
  /** Why it failed. */
  readonly problem?: string;
}

export function encodeCompactRequest(job: number): Uint8Array {
  const b = new Builder(64);
  wire.CompactRequest.startCompactRequest(b);
  wire.CompactRequest.addJob(b, BigInt(job));
  b.finish(wire.CompactRequest.endCompactRequest(b));
  return frameOf(FRAME.compact, DEFAULT_GROUP, 0, 0, b.asUint8Array());
}

export function decodeCompactRequest(body: Uint8Array): number {
  return new TableReader(body).u64(0);
}

export function encodeCompactReply(replicas: readonly Compaction[], group: number, request: number): Uint8Array {
  const b = new Builder(256);
  const json = b.createString(JSON.stringify(replicas));
  wire.CompactReply.startCompactReply(b);
  wire.CompactReply.addJson(b, json);
  b.finish(wire.CompactReply.endCompactReply(b));
  return frameOf(FRAME.compacted, group, request, 0, b.asUint8Array());
}

const JSON_BYTES_MAX = 1024 * 1024;

/** @throws ERAFT_BAD_REQUEST */
export function decodeCompactReply(body: Uint8Array): readonly Compaction[] {
  let replicas: unknown;
  try {
    replicas = JSON.parse(new TableReader(body).string(0, JSON_BYTES_MAX));
  } catch {
    throw malformed('compactions that are not JSON');
  }
  if (!Array.isArray(replicas) || !replicas.every(isCompaction)) throw malformed('compactions with missing fields');
  return replicas;
}

function isCompaction(value: unknown): value is Compaction {
  const { replica, state } = (value ?? {}) as Partial<Compaction>;
  return typeof replica === 'number' && typeof state === 'string';
}

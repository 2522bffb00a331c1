// Codecs for the frames that download a backup chunk by chunk, and for those that compact the log on every node.
import { Builder } from 'flatbuffers';
import { DEFAULT_GROUP, FRAME, frameOf } from './frame.js';
import * as wire from './generated/client.js';
import { malformed, TableReader } from './table.js';

export interface BackupRequest {
  /** A random id below 2^53 that the client chose for this backup. */
  readonly backup: number;
  /** The node that creates the backup. Zero selects the node that receives this request. */
  readonly replica: number;
  /** Counts from 0. The last index may be repeated if its response was lost. */
  readonly part: number;
  /**
   * Used between nodes, to fetch the frame's shard from this cross-shard snapshot. Zero requests a new backup of all
   * shards.
   */
  readonly cut?: number;
}

/** The `chunkIndex` with which a client ends a backup. */
export const NO_PART = 0xffff_ffff;

export interface BackupReply {
  readonly replica: number;
  /** The next bytes of the backup file. Empty at the end of the file. */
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

/** Decodes a reply. `data` shares memory with `body`. */
export function decodeBackupReply(body: Uint8Array): BackupReply {
  const table = new TableReader(body);
  const { start, count } = table.vector(1, 1);
  return { replica: table.u32(0), data: table.bytes.subarray(start, start + count) };
}

/** One node's progress in taking a snapshot and compacting its log on request. */
export interface Compaction {
  /** The node id. */
  readonly replica: number;
  /**
   * `'running'` while the snapshot is being written, then `'done'` or `'failed'`. `'unreachable'` if the node did not
   * respond.
   */
  readonly state: 'making' | 'made' | 'failed' | 'unreachable';
  /** The last log index in the snapshot. Present if `state` is `'done'`. */
  readonly index?: number;
  /** The size of the snapshot in bytes. Present if `state` is `'done'`. */
  readonly bytes?: number;
  /** The error message. Present if `state` is `'failed'`. */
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
    throw malformed('the compaction reply is not valid JSON');
  }
  if (!Array.isArray(replicas) || !replicas.every(isCompaction)) throw malformed('the compaction reply lacks required fields');
  return replicas;
}

function isCompaction(value: unknown): value is Compaction {
  const { replica, state } = (value ?? {}) as Partial<Compaction>;
  return typeof replica === 'number' && typeof state === 'string';
}

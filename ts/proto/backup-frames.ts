// Codecs for the frames that download a backup chunk by chunk, and for those that compact the log on every node.
import { Builder } from 'flatbuffers';
import { encodeFrame, FRAME, META_GROUP } from './frame.js';
import { BackupReply as WireBackupReply } from './generated/client/backup-reply.js';
import { BackupRequest as WireBackupRequest } from './generated/client/backup-request.js';
import { CompactReply as WireCompactReply } from './generated/client/compact-reply.js';
import { CompactRequest as WireCompactRequest } from './generated/client/compact-request.js';
import { readJson } from './json-frames.js';
import { hasFields, isListOf, isNumber, isString } from './json-validators.js';
import { malformed, TableReader } from './table-reader.js';

export interface BackupRequest {
  /** A random id below 2^53 that the client chose for this backup. */
  readonly backupId: number;
  /** The node that creates the backup. Zero selects the node that receives this request. */
  readonly node: number;
  /** Counts from 0. The last index may be repeated if its response was lost. */
  readonly chunkIndex: number;
  /**
   * Zero requests a new backup of all shards. A nonzero id is sent only from one node to another, and identifies a
   * point-in-time view of several shards. It requests a backup of one shard from that view: the frame's `group`.
   */
  readonly crossShardSnapshotId?: number;
  /** What to read from that shard; see backup-content.ts. */
  readonly content?: Uint8Array;
}

/** The `chunkIndex` with which a client ends a backup. */
export const END_OF_BACKUP = 0xffff_ffff;

export interface BackupReply {
  readonly node: number;
  /** The next bytes of the backup file. Empty at the end of the file. */
  readonly data: Uint8Array;
}

/**
 * @param group - The Raft group of the shard to back up. Other requests use `META_GROUP`, the cluster's first group.
 */
export function encodeBackupRequest(
  { backupId, node, chunkIndex, crossShardSnapshotId = 0, content }: BackupRequest,
  group = META_GROUP,
): Uint8Array {
  const builder = new Builder(64);
  const contentOffset = content?.length ? WireBackupRequest.createContentVector(builder, content) : 0;
  builder.finish(
    WireBackupRequest.createBackupRequest(
      builder,
      BigInt(backupId),
      node,
      chunkIndex,
      BigInt(crossShardSnapshotId),
      contentOffset,
    ),
  );
  return encodeFrame(FRAME.backup, group, /* requestId */ 0, /* deadlineMs */ 0, builder.asUint8Array());
}

export function decodeBackupRequest(body: Uint8Array): BackupRequest {
  const table = new TableReader(body);
  const { start, count } = table.vector(4, 1);
  return {
    backupId: table.u64(0),
    node: table.u32(1),
    chunkIndex: table.u32(2),
    crossShardSnapshotId: table.u64(3),
    ...(count > 0 && { content: new Uint8Array(table.bytes.subarray(start, start + count)) }),
  };
}

export function encodeBackupReply(reply: BackupReply, group: number, requestId: number): Uint8Array {
  const builder = new Builder(reply.data.length + 64);
  const data = WireBackupReply.createDataVector(builder, reply.data);
  builder.finish(WireBackupReply.createBackupReply(builder, reply.node, data));
  return encodeFrame(FRAME.backupChunk, group, requestId, /* deadlineMs */ 0, builder.asUint8Array());
}

/** Decodes a reply. `data` shares memory with `body`. */
export function decodeBackupReply(body: Uint8Array): BackupReply {
  const table = new TableReader(body);
  const { start, count } = table.vector(1, 1);
  return { node: table.u32(0), data: table.bytes.subarray(start, start + count) };
}

/** One node's progress in taking a snapshot and compacting its log on request. */
export interface Compaction {
  /** The node id. */
  readonly node: number;
  /**
   * `'running'` while the snapshot is being written, then `'done'` or `'failed'`. `'unreachable'` if the node did not
   * respond.
   */
  readonly state: 'running' | 'done' | 'failed' | 'unreachable';
  /** The last log index in the snapshot. Present if `state` is `'done'`. */
  readonly index?: number;
  /** The size of the snapshot in bytes. Present if `state` is `'done'`. */
  readonly bytes?: number;
  /** The error message. Present if `state` is `'failed'`. */
  readonly problem?: string;
}

/** @param jobId - Identifies the compaction. The client repeats the request with the same id to poll its progress. */
export function encodeCompactRequest(jobId: number): Uint8Array {
  const builder = new Builder(64);
  builder.finish(WireCompactRequest.createCompactRequest(builder, BigInt(jobId)));
  return encodeFrame(FRAME.compact, META_GROUP, /* requestId */ 0, /* deadlineMs */ 0, builder.asUint8Array());
}

export function decodeCompactRequest(body: Uint8Array): number {
  return new TableReader(body).u64(0);
}

export function encodeCompactReply(compactions: readonly Compaction[], group: number, requestId: number): Uint8Array {
  const builder = new Builder(256);
  const json = builder.createString(JSON.stringify(compactions));
  builder.finish(WireCompactReply.createCompactReply(builder, json));
  return encodeFrame(FRAME.compactReply, group, requestId, /* deadlineMs */ 0, builder.asUint8Array());
}

const JSON_BYTES_MAX = 1024 * 1024;
const isCompactionList = isListOf(hasFields({ node: isNumber, state: isString() }));

/** @throws ERAFT_BAD_REQUEST */
export function decodeCompactReply(body: Uint8Array): readonly Compaction[] {
  const compactions = readJson(new TableReader(body).string(0, JSON_BYTES_MAX));
  if (!isCompactionList(compactions)) throw malformed('the compaction reply lacks required fields');
  return compactions as Compaction[];
}

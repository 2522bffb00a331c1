// Encodes request frames and decodes response frames, for tests that bypass the client.
import type { EraftError } from '../../../ts/base/errors.js';
import {
  allocateWriteFrame,
  COMMAND,
  CommandBuffer,
  createCommand,
  stampRequest,
  stampSession,
  WRITE_FRAME_HEADERS_OFFSET,
  writeFrameDataOffset,
} from '../../../ts/proto/command-batch.js';
import { decodeError } from '../../../ts/proto/connection-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../../../ts/proto/frame.js';
import {
  decodeMembersReply,
  encodeMembersRequest,
  type MembersReply,
  type MembersRequest,
} from '../../../ts/proto/members.js';
import { CONSISTENCY, decodeReadResult, ReadKeyBuffer } from '../../../ts/proto/read-batch.js';
import { decodeResultBatch } from '../../../ts/proto/result-batch.js';

/** The secret of every client session that these frames use. A write must present its session's id and secret. */
export const SESSION_SECRET = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8);

export interface Put {
  readonly key: string;
  readonly value: string | Uint8Array;
}

/** `request` is the request id. `session` and `sequence` identify the batch, so that a retry is applied only once. */
export interface WriteOptions {
  readonly request?: number;
  readonly deadlineMs?: number;
  readonly session?: number;
  readonly sequence?: number;
}

export function putFrame(puts: readonly Put[], options: WriteOptions = {}): Buffer {
  const commands = new CommandBuffer();
  for (const { key, value } of puts) commands.add(createCommand(COMMAND.put, key, value));
  return writeFrame(commands, options);
}

export function appendFrame(key: string, suffix: string, options: WriteOptions = {}): Buffer {
  const commands = new CommandBuffer();
  commands.add(createCommand(COMMAND.append, key, suffix));
  return writeFrame(commands, options);
}

export function deleteFrame(key: string, options: WriteOptions = {}): Buffer {
  const commands = new CommandBuffer();
  commands.add(createCommand(COMMAND.delete, key));
  return writeFrame(commands, options);
}

/** Encodes `commands` as a write request. */
export function writeFrame(commands: CommandBuffer, options: WriteOptions = {}): Buffer {
  const frame = allocateWriteFrame(commands.headerCount, commands.dataBytes);
  commands.copyHeaders(frame, WRITE_FRAME_HEADERS_OFFSET, 0, commands.headerCount);
  commands.copyData(frame, writeFrameDataOffset(commands.headerCount), 0, commands.dataBytes);
  if (options.session !== undefined)
    stampSession(frame, { id: options.session, secret: SESSION_SECRET }, options.sequence ?? 0, /* acknowledged */ 0);
  stampRequest(frame, FRAME.write, options.request ?? 1, options.deadlineMs ?? 5000);
  return frame;
}

export interface ReadOptions {
  readonly request?: number;
  readonly deadlineMs?: number;
  /** Lets the node read its own replica without contacting the leader. */
  readonly stale?: boolean;
  /** The oldest revision of the data that the read accepts. */
  readonly minRevision?: number;
}

/** Encodes a read request for `keys`. */
export function readFrame(keys: readonly string[], options: ReadOptions = {}): Buffer {
  const keyBuffer = new ReadKeyBuffer();
  for (const key of keys) keyBuffer.add(key);
  const frame = keyBuffer.encodeFrame(
    options.stale === true ? CONSISTENCY.stale : CONSISTENCY.linearizable,
    /* flags */ 0,
    options.minRevision ?? 0,
  );
  stampRequest(frame, FRAME.read, options.request ?? 1, options.deadlineMs ?? 5000);
  return frame;
}

/** Encodes a request to list or change the cluster's members. */
export function membersFrame(request: MembersRequest, deadlineMs = 5_000): Buffer {
  // Tests reduce fault tolerance on purpose, so requests are forced unless they say otherwise.
  const frame = Buffer.from(encodeMembersRequest({ ...{ force: true }, ...request }));
  stampRequest(frame, FRAME.members, /* requestId */ 1, deadlineMs);
  return frame;
}

/**
 * The kind 'written' means any reply to a write: the batch was applied only if `status` is 0 (`BATCH_STATUS.applied`).
 * `revision` belongs to its first command, and `count` is the number of commands. For 'other', `frame` is the `FRAME`
 * kind.
 */
export type DecodedResponse =
  | { readonly kind: 'written'; readonly status: number; readonly revision: number; readonly count: number }
  | {
      readonly kind: 'values';
      readonly revision: number;
      readonly values: readonly (string | undefined)[];
      readonly lastTtlMs: number | undefined;
    }
  | { readonly kind: 'members'; readonly members: MembersReply }
  | { readonly kind: 'error'; readonly error: EraftError }
  | { readonly kind: 'other'; readonly frame: number };

export function decodeResponse(frame: Uint8Array): DecodedResponse {
  const { kind } = readFrameHeader(frame);
  const body = frameBody(frame);
  if (kind === FRAME.error) return { kind: 'error', error: decodeError(body) };
  if (kind === FRAME.writeReply) {
    const { status, firstRevision, count } = decodeResultBatch(body);
    return { kind: 'written', status, revision: firstRevision ?? 0, count };
  }
  if (kind === FRAME.membersReply) return { kind: 'members', members: decodeMembersReply(body) };
  if (kind !== FRAME.readReply) return { kind: 'other', frame: kind };
  const { revision, entries } = decodeReadResult(body);
  const values: (string | undefined)[] = [];
  while (entries.next()) values.push(entries.present ? Buffer.from(entries.copyValue()).toString() : undefined);
  return { kind: 'values', revision, values, lastTtlMs: entries.ttlMs };
}

/** Returns the error code of an error response, and the `kind` of any other response. */
export function errorCodeOrKind(response: DecodedResponse): string {
  return response.kind === 'error' ? response.error.code : response.kind;
}

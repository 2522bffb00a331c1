// Encodes request frames and decodes response frames, for tests that bypass the client.
import type { EraftError } from '../../../ts/base/errors.js';
import {
  COMMAND,
  CommandBuffer,
  allocateWriteFrame,
  stampRequest,
  stampSession,
  WRITE_FRAME_HEADERS_OFFSET,
  writeFrameDataOffset,
} from '../../../ts/proto/command-batch.js';
import { decodeError } from '../../../ts/proto/control-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../../../ts/proto/frame.js';
import {
  decodeMembersReply,
  encodeMembersRequest,
  type MembersReply,
  type MembersRequest,
} from '../../../ts/proto/members.js';
import { CONSISTENCY, decodeReadResult, ReadKeyBuffer } from '../../../ts/proto/read-batch.js';
import { ResultReader } from '../../../ts/proto/result-batch.js';

/** The secret of every session that a test opens with these frames. */
export const SECRET = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8);

export interface Put {
  readonly key: string;
  readonly value: string | Uint8Array;
}

export interface WriteOptions {
  readonly request?: number;
  readonly deadlineMs?: number;
  readonly session?: number;
  readonly sequence?: number;
}

export function putFrame(puts: readonly Put[], o: WriteOptions = {}): Buffer {
  const scratch = new CommandBuffer();
  for (const { key, value } of puts) scratch.add(COMMAND.put, 0, 0, key, value);
  return writeFrame(scratch, o);
}

export function appendFrame(key: string, suffix: string, o: WriteOptions = {}): Buffer {
  const scratch = new CommandBuffer();
  scratch.add(COMMAND.append, 0, 0, key, suffix);
  return writeFrame(scratch, o);
}

export function deleteFrame(key: string, o: WriteOptions = {}): Buffer {
  const scratch = new CommandBuffer();
  scratch.add(COMMAND.delete, 0, 0, key);
  return writeFrame(scratch, o);
}

export function writeFrame(scratch: CommandBuffer, o: WriteOptions = {}): Buffer {
  const frame = allocateWriteFrame(scratch.headerCount, scratch.dataBytes);
  scratch.copyHeaders(frame, WRITE_FRAME_HEADERS_OFFSET, 0, scratch.headerCount);
  scratch.copyData(frame, writeFrameDataOffset(scratch.headerCount), 0, scratch.dataBytes);
  if (o.session !== undefined) stampSession(frame, { id: o.session, secret: SECRET }, o.sequence ?? 0, 0);
  stampRequest(frame, FRAME.write, o.request ?? 1, o.deadlineMs ?? 5000);
  return frame;
}

export interface ReadOptions {
  readonly request?: number;
  readonly deadlineMs?: number;
  readonly stale?: boolean;
  readonly minRevision?: number;
}

export function readFrame(keys: readonly string[], o: ReadOptions = {}): Buffer {
  const scratch = new ReadKeyBuffer();
  for (const key of keys) scratch.add(key);
  const frame = scratch.frame(o.stale === true ? CONSISTENCY.stale : CONSISTENCY.linearizable, 0, o.minRevision ?? 0);
  stampRequest(frame, FRAME.read, o.request ?? 1, o.deadlineMs ?? 5000);
  return frame;
}

export function membersFrame(request: MembersRequest, deadlineMs = 5_000): Buffer {
  const frame = Buffer.from(encodeMembersRequest(request));
  stampRequest(frame, FRAME.members, 1, deadlineMs);
  return frame;
}

export type Answer =
  | { readonly kind: 'written'; readonly status: number; readonly revision: number; readonly count: number }
  | { readonly kind: 'values'; readonly revision: number; readonly values: readonly (string | undefined)[] }
  | { readonly kind: 'members'; readonly members: MembersReply }
  | { readonly kind: 'error'; readonly error: EraftError }
  | { readonly kind: 'other'; readonly frame: number };

export function readAnswer(frame: Uint8Array): Answer {
  const { kind } = readFrameHeader(frame);
  const body = frameBody(frame);
  if (kind === FRAME.error) return { kind: 'error', error: decodeError(body) };
  if (kind === FRAME.writeReply) {
    const { status, firstRevision, count } = new ResultReader(body);
    return { kind: 'written', status, revision: firstRevision, count };
  }
  if (kind === FRAME.membersReply) return { kind: 'members', members: decodeMembersReply(body) };
  if (kind !== FRAME.readReply) return { kind: 'other', frame: kind };
  const { revision, entries } = decodeReadResult(body);
  const values: (string | undefined)[] = [];
  while (entries.next()) values.push(entries.present ? Buffer.from(entries.copyValue()).toString() : undefined);
  return { kind: 'values', revision, values };
}

/** Returns the error code of an error response, and the `kind` of any other response. */
export function codeOf(answer: Answer): string {
  return answer.kind === 'error' ? answer.error.code : answer.kind;
}

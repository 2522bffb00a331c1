// Encodes requests for system keys, whose keys and values are strings. The meta group holds system keys after the first
// split. Only the `users` key also exists before it.
import { Builder } from 'flatbuffers';
import { DEFAULT_GROUP, FRAME, frameOf } from './frame.js';
import { CommandBatch } from './generated/command/command-batch.js';
import { CommandHeader } from './generated/command/command-header.js';
import { ScanRequest } from './generated/command/scan-request.js';
import { TableReader } from './table.js';

export type SystemCommand =
  | { readonly put: string; readonly value: string }
  | { readonly delete: string }
  | { readonly increment: string };

const KIND = { put: 1, delete: 3, increment: 4, transact: 6, users: 15, absent: 19 } as const;
const PAGE_BYTES = 1024 * 1024;

/** The table slot of the `system` field, by frame kind. */
const SYSTEM_SLOT: Readonly<Record<number, number>> = { [FRAME.write]: 6, [FRAME.read]: 5, [FRAME.scan]: 9 };

/**
 * Returns whether a request addresses system keys instead of client keys.
 *
 * @throws ERAFT_BAD_REQUEST
 */
export function isSystemRequest(kind: number, body: Uint8Array): boolean {
  const slot = SYSTEM_SLOT[kind];
  return slot !== undefined && new TableReader(body).u8(slot) !== 0;
}

interface Part {
  readonly kind: number;
  readonly key: string;
  readonly value: string;
  readonly number: number;
}

/**
 * Encodes a write frame. If `requiredAbsentKey` is given, the commands form one transaction, which fails if that key
 * exists. Otherwise they are separate commands, each with its own result.
 */
export function encodeSystemWrite(commands: readonly SystemCommand[], absent = ''): Uint8Array {
  const parts = commands.map(partOf);
  if (absent === '') return framed(parts, 0);
  return framed([{ kind: KIND.absent, key: absent, value: '', number: 0 }, ...parts], parts.length + 1);
}

/** Encodes a frame that requests one page of the system keys in [first, end). */
export function encodeSystemScan(first: string, end: string, limit: number, reverse = false): Uint8Array {
  return scanOf(first, end, limit, reverse, false);
}

/** Encodes a frame that reads the `users` key. The page is empty if the key does not exist. */
export function encodeUsersScan(keysOnly: boolean): Uint8Array {
  return scanOf('users', '', 1, false, keysOnly);
}

/** Encodes a frame that replaces the value of the `users` key, provided that it still has this revision. */
export function encodeUsersWrite(revision: number, value: string): Uint8Array {
  return framed([{ kind: KIND.users, key: '', value, number: revision }], 0);
}

function scanOf(first: string, end: string, limit: number, reverse: boolean, keysOnly: boolean): Uint8Array {
  const b = new Builder(256);
  const firstAt = ScanRequest.createFirstVector(b, Buffer.from(first));
  const endAt = ScanRequest.createEndVector(b, Buffer.from(end));
  ScanRequest.startScanRequest(b);
  ScanRequest.addFirst(b, firstAt);
  ScanRequest.addEnd(b, endAt);
  ScanRequest.addReverse(b, reverse);
  ScanRequest.addKeysOnly(b, keysOnly);
  ScanRequest.addLimit(b, limit);
  ScanRequest.addPageBytes(b, PAGE_BYTES);
  ScanRequest.addSystem(b, true);
  b.finish(ScanRequest.endScanRequest(b));
  return frameOf(FRAME.scan, DEFAULT_GROUP, 0, 0, b.asUint8Array());
}

function partOf(command: SystemCommand): Part {
  if ('put' in command) return { kind: KIND.put, key: command.put, value: command.value, number: 0 };
  if ('delete' in command) return { kind: KIND.delete, key: command.delete, value: '', number: 0 };
  return { kind: KIND.increment, key: command.increment, value: '', number: 1 };
}

/**
 * @param subCommandCount - If it is positive, the commands are wrapped in one transaction with this many sub-commands.
 */
function framed(parts: readonly Part[], transacted: number): Uint8Array {
  const b = new Builder(1024);
  const data = CommandBatch.createDataVector(b, Buffer.from(parts.map(({ key, value }) => key + value).join('')));
  CommandBatch.startCommandsVector(b, parts.length + (transacted > 0 ? 1 : 0));
  for (const { kind, key, value, number } of parts.toReversed()) {
    const lengths = [Buffer.byteLength(key), Buffer.byteLength(value)] as const;
    CommandHeader.createCommandHeader(b, kind, 0, 0, ...lengths, 0, BigInt(number));
  }
  if (transacted > 0) CommandHeader.createCommandHeader(b, KIND.transact, 0, transacted, 0, 0, 0, 0n);
  const commands = b.endVector();
  CommandBatch.startCommandBatch(b);
  CommandBatch.addCommands(b, commands);
  CommandBatch.addData(b, data);
  CommandBatch.addSystem(b, true);
  b.finish(CommandBatch.endCommandBatch(b));
  return frameOf(FRAME.write, DEFAULT_GROUP, 0, 0, b.asUint8Array());
}

// Encodes requests for system keys, which hold cluster metadata as strings and which clients cannot address. The meta
// group (the cluster's first Raft group) stores them. It starts out with the client keys, and has system keys only
// after the first split has moved those away. The exception is the key `users`, which holds the user accounts and can
// exist before that split.
import { Builder } from 'flatbuffers';
import { COMMAND } from './command-batch.js';
import { encodeFrame, FRAME, META_GROUP } from './frame.js';
import { CommandBatch } from './generated/command/command-batch.js';
import { CommandHeader } from './generated/command/command-header.js';
import { ScanRequest } from './generated/command/scan-request.js';
import { CONSISTENCY } from './read-batch.js';
import { TableReader } from './table-reader.js';

export type SystemCommand =
  | { readonly put: string; readonly value: string }
  | { readonly delete: string }
  | { readonly increment: string };

/** The command that replaces the user accounts. It is valid only in a system batch. */
const USERS_COMMAND = 15;
/** The system key that counts the group ids assigned to splits. The highest id is `FIRST_SHARD` plus its value. */
export const GROUP_COUNTER_KEY = 'groups';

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

interface RawCommand {
  readonly kind: number;
  readonly key: string;
  readonly value: string;
  readonly number: number;
}

/**
 * Encodes a write frame. If `requiredAbsentKey` is given, the commands form one transaction, which fails if that key
 * exists. Otherwise they are separate commands, each with its own result.
 */
export function encodeSystemWrite(commands: readonly SystemCommand[], requiredAbsentKey = ''): Uint8Array {
  const rawCommands = commands.map(toRawCommand);
  if (requiredAbsentKey === '') return encodeBatch(rawCommands, 0);
  return encodeBatch(
    [{ kind: COMMAND.absent, key: requiredAbsentKey, value: '', number: 0 }, ...rawCommands],
    rawCommands.length + 1,
  );
}

/** Encodes a frame that requests one page of the system keys in [first, end). */
export function encodeSystemScan(first: string, end: string, limit: number, reverse = false): Uint8Array {
  return encodeScan(first, end, limit, reverse, /* keysOnly */ false);
}

/** The meta group's rows that a backup must include: the user table, and the totals of the users' idempotency keys. */
export const META_ROWS = ['users', 'idempotency'] as const;
export type MetaRow = (typeof META_ROWS)[number];

/** Encodes a frame that reads one of `META_ROWS`. The page is empty if the row has never been written. */
export function encodeUsersScan(keysOnly: boolean, row: MetaRow = 'users'): Uint8Array {
  return encodeScan(row, /* end */ '', /* limit */ 1, /* reverse */ false, keysOnly);
}

/** Encodes a frame that replaces the value of the `users` key, provided that it still has this revision. */
export function encodeUsersWrite(revision: number, value: string): Uint8Array {
  return encodeBatch([{ kind: USERS_COMMAND, key: '', value, number: revision }], 0);
}

/** Encodes a frame that appends to the event log. native/core/src/store/apply/events.rs describes the arguments. */
export function encodeEventsWrite(batchId: string, lines: string): Uint8Array {
  return encodeBatch([{ kind: COMMAND.events, key: batchId, value: lines, number: 0 }], 0);
}

/** Encodes a frame that reads the whole event log from the local replica, in one page. */
export function encodeEventsScan(): Uint8Array {
  return encodeScan(
    'events',
    /* end */ '',
    /* limit */ 1,
    /* reverse */ false,
    /* keysOnly */ false,
    CONSISTENCY.stale,
  );
}

function encodeScan(
  first: string,
  end: string,
  limit: number,
  reverse: boolean,
  keysOnly: boolean,
  consistency: number = CONSISTENCY.linearizable,
): Uint8Array {
  const builder = new Builder(256);
  const firstOffset = ScanRequest.createFirstVector(builder, Buffer.from(first));
  const endOffset = ScanRequest.createEndVector(builder, Buffer.from(end));
  ScanRequest.startScanRequest(builder);
  ScanRequest.addConsistency(builder, consistency);
  ScanRequest.addFirst(builder, firstOffset);
  ScanRequest.addEnd(builder, endOffset);
  ScanRequest.addReverse(builder, reverse);
  ScanRequest.addKeysOnly(builder, keysOnly);
  ScanRequest.addLimit(builder, limit);
  ScanRequest.addPageBytes(builder, PAGE_BYTES);
  ScanRequest.addSystem(builder, true);
  builder.finish(ScanRequest.endScanRequest(builder));
  return encodeFrame(FRAME.scan, META_GROUP, /* requestId */ 0, /* deadlineMs */ 0, builder.asUint8Array());
}

function toRawCommand(command: SystemCommand): RawCommand {
  if ('put' in command) return { kind: COMMAND.put, key: command.put, value: command.value, number: 0 };
  if ('delete' in command) return { kind: COMMAND.delete, key: command.delete, value: '', number: 0 };
  return { kind: COMMAND.increment, key: command.increment, value: '', number: 1 };
}

/**
 * @param subcommandCount - If it is positive, the commands are wrapped in one transaction with this many sub-commands.
 */
function encodeBatch(rawCommands: readonly RawCommand[], subcommandCount: number): Uint8Array {
  const builder = new Builder(1024);
  const data = CommandBatch.createDataVector(
    builder,
    Buffer.from(rawCommands.map(({ key, value }) => key + value).join('')),
  );
  CommandBatch.startCommandsVector(builder, rawCommands.length + (subcommandCount > 0 ? 1 : 0));
  for (const { kind, key, value, number } of rawCommands.toReversed()) {
    const lengths = [Buffer.byteLength(key), Buffer.byteLength(value)] as const;
    // The header's fields are kind, flags, sub-command count, key length, value length, a reserved zero, and number.
    CommandHeader.createCommandHeader(builder, kind, 0, 0, ...lengths, 0, BigInt(number));
  }
  if (subcommandCount > 0)
    CommandHeader.createCommandHeader(builder, COMMAND.transact, 0, subcommandCount, 0, 0, 0, 0n);
  const commands = builder.endVector();
  CommandBatch.startCommandBatch(builder);
  CommandBatch.addCommands(builder, commands);
  CommandBatch.addData(builder, data);
  CommandBatch.addSystem(builder, true);
  builder.finish(CommandBatch.endCommandBatch(builder));
  return encodeFrame(FRAME.write, META_GROUP, /* requestId */ 0, /* deadlineMs */ 0, builder.asUint8Array());
}

// Builds the bodies of write, read and scan responses. The encoders use the generated FlatBuffers code, so that the
// bytes do not depend on the hand-written decoders under test. FlatBuffers vectors are built back to front.
import { Builder } from 'flatbuffers';
import { REJECTIONS, RESULT_TAGS, type Rejection } from '../../ts/proto/result-batch.js';
import { CommandResult as WireCommandResult } from './proto/generated/command/command-result.js';
import { EntryHeader } from './proto/generated/command/entry-header.js';
import { ReadResult as WireReadResult } from './proto/generated/command/read-result.js';
import { ResultBatch as WireResultBatch } from './proto/generated/command/result-batch.js';
import { ScanPage as WireScanPage } from './proto/generated/command/scan-page.js';

/**
 * A `CommandResult` of proto/command.fbs. `type` defaults to `done`, `valueLength` to the length of `value`, and the
 * other fields to zero.
 */
export interface CommandResultFields {
  /** A number is used as the tag, even if it is invalid. */
  readonly type?: (typeof RESULT_TAGS)[number] | number;
  readonly flags?: number;
  readonly conditionIndex?: number;
  readonly value?: Uint8Array;
  readonly valueLength?: number;
  readonly operands?: readonly (number | Rejection)[];
}

function tagOf({ type = 'done' }: CommandResultFields): number {
  return typeof type === 'number' ? type : RESULT_TAGS.indexOf(type);
}

function operandsOf({ operands = [] }: CommandResultFields): [bigint, bigint] {
  const encode = (operand: number | Rejection = 0) =>
    BigInt(typeof operand === 'number' ? operand : REJECTIONS.indexOf(operand));
  return [encode(operands[0]), encode(operands[1])];
}

/** Returns the result of a transaction whose operations have these results. */
export function committed(operations: readonly CommandResultFields[]): CommandResultFields {
  const encoded = operations.map((operation) => {
    // Each operation's result is its tag (u8) and its first operand (i64).
    const bytes = Buffer.alloc(9, tagOf(operation));
    bytes.writeBigInt64LE(operandsOf(operation)[0], 1);
    return bytes;
  });
  return { type: 'committed', value: Buffer.concat(encoded) };
}

/** The response to a batch. `ResultBatch` in proto/command.fbs defines the fields. */
export interface ResultBatchFields {
  readonly status?: number;
  readonly firstRevision?: number;
  readonly count?: number;
  /** The sequence number of the last batch that was applied in the client's session. */
  readonly lastSequence?: number;
  readonly results?: readonly CommandResultFields[];
}

const EMPTY = new Uint8Array(0);

export function buildResultBatch(batch: ResultBatchFields): Uint8Array {
  const builder = new Builder(256);
  const results = batch.results ?? [];
  const data = WireResultBatch.createDataVector(builder, Buffer.concat(results.map((result) => result.value ?? EMPTY)));
  WireResultBatch.startResultsVector(builder, results.length);
  for (const result of [...results].reverse()) {
    const length = result.valueLength ?? result.value?.length ?? 0;
    const { flags = 0, conditionIndex = 0 } = result;
    WireCommandResult.createCommandResult(builder, tagOf(result), flags, conditionIndex, length, operandsOf(result));
  }
  const resultsVector = builder.endVector();
  WireResultBatch.startResultBatch(builder);
  WireResultBatch.addStatus(builder, batch.status ?? 0);
  WireResultBatch.addFirstRevision(builder, BigInt(batch.firstRevision ?? 0));
  WireResultBatch.addCount(builder, batch.count ?? 0);
  WireResultBatch.addLastSequence(builder, BigInt(batch.lastSequence ?? 0));
  WireResultBatch.addResults(builder, resultsVector);
  WireResultBatch.addData(builder, data);
  builder.finish(WireResultBatch.endResultBatch(builder));
  return builder.asUint8Array();
}

/** One key in a read or scan response. See `EntryHeader` in proto/command.fbs. */
export interface EntryFields {
  /** Whether the key exists. */
  readonly present: boolean;
  readonly key?: Uint8Array;
  readonly value?: Uint8Array;
  readonly valueLength?: number;
  /** Whether the value was left out because the response would be too large. */
  readonly valueOmitted?: boolean;
  readonly revision?: number;
}

/**
 * Writes the entries to `builder`. Returns the offsets of two vectors: the entries' headers, and their concatenated
 * keys and values.
 */
function buildEntryVectors(
  builder: Builder,
  entries: readonly EntryFields[],
  startHeaderVector: (builder: Builder, count: number) => void,
): [number, number] {
  const bytes = Buffer.concat(entries.flatMap((entry) => [entry.key ?? EMPTY, entry.value ?? EMPTY]));
  builder.startVector(1, bytes.length, 1);
  for (let i = bytes.length - 1; i >= 0; i--) builder.addInt8(bytes[i] ?? 0);
  const data = builder.endVector();
  startHeaderVector(builder, entries.length);
  for (const entry of [...entries].reverse()) {
    // The two flags are stored in the top bits of the 32-bit key length.
    const flags = (entry.present ? 0x8000_0000 : 0) + (entry.valueOmitted ? 0x4000_0000 : 0);
    const length = entry.valueLength ?? entry.value?.length ?? 0;
    EntryHeader.createEntryHeader(builder, length, (entry.key?.length ?? 0) + flags, BigInt(entry.revision ?? 0));
  }
  return [builder.endVector(), data];
}

export function buildReadResult(revision: number, entries: readonly EntryFields[]): Uint8Array {
  const builder = new Builder(256);
  const [headers, data] = buildEntryVectors(builder, entries, WireReadResult.startEntriesVector);
  WireReadResult.startReadResult(builder);
  WireReadResult.addRevision(builder, BigInt(revision));
  WireReadResult.addEntries(builder, headers);
  WireReadResult.addData(builder, data);
  builder.finish(WireReadResult.endReadResult(builder));
  return builder.asUint8Array();
}

export interface ScanPageFields {
  readonly revision: number;
  /** Whether another page follows. */
  readonly more: boolean;
  /** The id of the read snapshot from which the scan reads its pages. */
  readonly snapshotId?: number | undefined;
  readonly entries: readonly EntryFields[];
}

export function buildScanPage(page: ScanPageFields): Uint8Array {
  const builder = new Builder(256);
  const [headers, data] = buildEntryVectors(builder, page.entries, WireScanPage.startEntriesVector);
  WireScanPage.startScanPage(builder);
  WireScanPage.addRevision(builder, BigInt(page.revision));
  WireScanPage.addMore(builder, page.more);
  WireScanPage.addSnapshotId(builder, BigInt(page.snapshotId ?? 0));
  WireScanPage.addEntries(builder, headers);
  WireScanPage.addData(builder, data);
  builder.finish(WireScanPage.endScanPage(builder));
  return builder.asUint8Array();
}

// Builds the bodies of write, read and scan responses. The encoders use the generated FlatBuffers code, so that the
// bytes do not depend on the hand-written decoders under test. FlatBuffers vectors are built back to front.
import { Builder } from 'flatbuffers';
import { EntryHeader } from '../../ts/proto/generated/command/entry-header.js';
import * as wire from '../../ts/proto/generated/command.js';

/**
 * The result of one command. `CommandResult` in proto/command.fbs defines `status`, `flags` and `count`. Omitted fields
 * are zero, and `valueLength` defaults to the length of `value`.
 */
export interface CommandResultFields {
  readonly status?: number;
  readonly flags?: number;
  readonly count?: number;
  readonly value?: Uint8Array;
  readonly valueLength?: number;
  readonly revision?: number;
  /** The numeric result, such as the new value after an increment. */
  readonly number?: number;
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
  const data = wire.ResultBatch.createDataVector(
    builder,
    Buffer.concat(results.map((result) => result.value ?? EMPTY)),
  );
  wire.ResultBatch.startResultsVector(builder, results.length);
  for (const result of [...results].reverse()) {
    const length = result.valueLength ?? result.value?.length ?? 0;
    const [revision, number] = [BigInt(result.revision ?? 0), BigInt(result.number ?? 0)];
    wire.CommandResult.createCommandResult(
      builder,
      result.status ?? 0,
      result.flags ?? 0,
      result.count ?? 0,
      length,
      revision,
      number,
    );
  }
  const resultsVector = builder.endVector();
  wire.ResultBatch.startResultBatch(builder);
  wire.ResultBatch.addStatus(builder, batch.status ?? 0);
  wire.ResultBatch.addFirstRevision(builder, BigInt(batch.firstRevision ?? 0));
  wire.ResultBatch.addCount(builder, batch.count ?? 0);
  wire.ResultBatch.addLastSequence(builder, BigInt(batch.lastSequence ?? 0));
  wire.ResultBatch.addResults(builder, resultsVector);
  wire.ResultBatch.addData(builder, data);
  builder.finish(wire.ResultBatch.endResultBatch(builder));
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
  const [headers, data] = buildEntryVectors(builder, entries, wire.ReadResult.startEntriesVector);
  wire.ReadResult.startReadResult(builder);
  wire.ReadResult.addRevision(builder, BigInt(revision));
  wire.ReadResult.addEntries(builder, headers);
  wire.ReadResult.addData(builder, data);
  builder.finish(wire.ReadResult.endReadResult(builder));
  return builder.asUint8Array();
}

export interface ScanPageFields {
  readonly revision: number;
  /** Whether another page follows. */
  readonly more: boolean;
  /** The id of the read snapshot from which the scan reads its pages. */
  readonly snapshot: number;
  readonly entries: readonly EntryFields[];
}

export function buildScanPage(page: ScanPageFields): Uint8Array {
  const builder = new Builder(256);
  const [headers, data] = buildEntryVectors(builder, page.entries, wire.ScanPage.startEntriesVector);
  wire.ScanPage.startScanPage(builder);
  wire.ScanPage.addRevision(builder, BigInt(page.revision));
  wire.ScanPage.addMore(builder, page.more);
  wire.ScanPage.addSnapshot(builder, BigInt(page.snapshot));
  wire.ScanPage.addEntries(builder, headers);
  wire.ScanPage.addData(builder, data);
  builder.finish(wire.ScanPage.endScanPage(builder));
  return builder.asUint8Array();
}

// Round-trip tests of the frames between clients and nodes (docs/internals/protocol.md). Each has a 16-byte header and
// a FlatBuffers body. The hand-written encoders are also compared with the generated FlatBuffers code.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteBuffer } from 'flatbuffers';
import {
  allocateWriteFrame,
  COMMAND,
  CommandBuffer,
  type DecodedCommand,
  decodeBatchSummary,
  decodeCommands,
  encodeRegisterFrame,
  stampSession,
  WRITE_FRAME_HEADERS_OFFSET,
  writeFrameDataOffset,
} from '../../../ts/proto/command-batch.js';
import { encodeFrame, frameBody, readFrameHeader, readNeighbor, stampNeighbor } from '../../../ts/proto/frame.js';
import { CommandBatch } from '../../../ts/proto/generated/command/command-batch.js';
import { decodeReadKeys, decodeReadResult, decodeReadSummary, ReadKeyBuffer } from '../../../ts/proto/read-batch.js';
import { ResultReader } from '../../../ts/proto/result-batch.js';
import { decodeScanPage, decodeScanRequest, encodeScanRequest } from '../../../ts/proto/scan-frames.js';
import { fc } from '../../support/fast-check.js';
import { ReadBatch } from '../../support/proto/generated/command/read-batch.js';
import { buildReadResult, buildResultBatch, buildScanPage } from '../../support/result-encoders.js';

const bytes = fc.uint8Array({ maxLength: 200 });
const u53 = fc.maxSafeNat();
const i53 = fc.maxSafeInteger();
const u32 = fc.nat(0xffff_ffff);

/**
 * An arbitrary command. `parts` is its number of sub-commands, and `number` its numeric argument. The encoders do not
 * interpret `kind` or `flags`.
 */
const command = fc.record({
  kind: fc.integer({ min: 1, max: 19 }),
  flags: fc.nat(3),
  parts: fc.nat(0xffff),
  key: bytes,
  value: bytes,
  number: i53,
});

function batchFrame(
  commands: readonly {
    kind: number;
    flags: number;
    parts: number;
    key: Uint8Array;
    value: Uint8Array;
    number: number;
  }[],
): Buffer {
  const buffer = new CommandBuffer();
  for (const cmd of commands) buffer.add(cmd.kind, cmd.flags, cmd.parts, cmd.key, cmd.value, cmd.number);
  const frame = allocateWriteFrame(buffer.headerCount, buffer.dataBytes);
  buffer.copyHeaders(frame, WRITE_FRAME_HEADERS_OFFSET, 0, buffer.headerCount);
  buffer.copyData(frame, writeFrameDataOffset(buffer.headerCount), 0, buffer.dataBytes);
  assert.equal(frame.length, 16 + buffer.batchBytes);
  return frame;
}

test('any frame header decodes to the encoded values', () => {
  fc.assert(
    fc.property(fc.nat(255), u32, u32, u32, bytes, (kind, group, request, deadlineMs, body) => {
      const frame = encodeFrame(kind, group, request, deadlineMs, body);
      assert.deepEqual(readFrameHeader(frame), { kind, group, request, deadlineMs });
      assert.deepEqual(frameBody(frame), body);
    }),
  );
});

test("a header carries the neighboring shard's id if it fits in 16 bits", () => {
  for (const neighbor of ['none', 1, 0x1234, 0xffff, 0x1_0000] as const) {
    const frame = encodeFrame(255, 7, 8, 9, new Uint8Array(0));
    // The sender names the next shard in key order, so that a node can tell whether the sender has missed a split.
    stampNeighbor(frame, neighbor);
    assert.equal(readNeighbor(frame), neighbor === 0x1_0000 ? undefined : neighbor);
    assert.deepEqual(readFrameHeader(frame), { kind: 255, group: 7, request: 8, deadlineMs: 9 });
  }
});

test('a frame shorter than a header is rejected', () => {
  const frame = encodeFrame(1, 1, 1, 1, new Uint8Array(0));
  for (let n = 0; n < 16; n++)
    assert.throws(() => readFrameHeader(frame.subarray(0, n)), { code: 'ERAFT_BAD_REQUEST' });
});

/**
 * Proves that a batch comes from the client that registered the session. A session numbers a client's batches, so that
 * a retried batch is applied once.
 */
const SECRET = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8);

test('a command batch from the hand-written encoder is read correctly by the generated code', () => {
  fc.assert(
    fc.property(
      fc.array(command, { minLength: 1, maxLength: 20 }),
      u53,
      u53,
      u53,
      (commands, session, sequence, acknowledged) => {
        const frame = batchFrame(commands);
        // `acknowledged` is the sequence number up to which the client has received its results.
        stampSession(frame, { id: session, secret: SECRET }, sequence, acknowledged);
        const body = frameBody(frame);
        const batch = CommandBatch.getRootAsCommandBatch(new ByteBuffer(body));
        assert.deepEqual(
          [batch.session(), batch.sequence(), batch.acknowledged(), batch.secret()],
          [BigInt(session), BigInt(sequence), BigInt(acknowledged), 0x0807060504030201n],
        );
        assert.deepEqual(decodeBatchSummary(body), { session, sequence, acknowledged, headerCount: commands.length });
        const comparable = (cmd: DecodedCommand) => ({ ...cmd, key: [...cmd.key], value: [...cmd.value] });
        assert.deepEqual(decodeCommands(body).map(comparable), commands.map(comparable));
        for (const [i, cmd] of commands.entries()) {
          const header = batch.commands(i);
          assert.deepEqual(
            [
              header?.kind(),
              header?.flags(),
              header?.parts(),
              header?.keyLength(),
              header?.valueLength(),
              header?.reserved(),
              header?.number(),
            ],
            [cmd.kind, cmd.flags, cmd.parts, cmd.key.length, cmd.value.length, 0, BigInt(cmd.number)],
          );
        }
        const data = Buffer.concat(commands.flatMap((cmd) => [cmd.key, cmd.value]));
        assert.deepEqual(Buffer.from(batch.dataArray() ?? []), data);
        // Each command has a 24-byte header.
        assert.ok(body.length - 24 * commands.length - data.length <= 128, 'the framing overhead is at most 128 bytes');
      },
    ),
    { numRuns: 100 },
  );
});

test('short and long strings in a command are encoded as UTF-8', () => {
  const buffer = new CommandBuffer();
  const long = 'ä€😀'.repeat(20_000);
  buffer.add(COMMAND.put, 0, 0, 'schlüssel', long);
  assert.deepEqual([buffer.lastKeyBytes(), buffer.lastValueBytes()], [10, 180_000]);
  const frame = allocateWriteFrame(1, buffer.dataBytes);
  buffer.copyHeaders(frame, WRITE_FRAME_HEADERS_OFFSET, 0, 1);
  buffer.copyData(frame, writeFrameDataOffset(1), 0, buffer.dataBytes);
  const [decoded] = decodeCommands(frameBody(frame));
  assert.equal(Buffer.from(decoded?.value ?? []).toString(), long);
});

test('a registration frame has one command and no session', () => {
  const body = frameBody(encodeRegisterFrame(SECRET));
  assert.deepEqual(decodeBatchSummary(body), { session: 0, sequence: 0, acknowledged: 0, headerCount: 1 });
  assert.equal(decodeCommands(body)[0]?.kind, COMMAND.register);
});

test('a read batch from the hand-written encoder is read correctly by the generated code', () => {
  fc.assert(
    fc.property(
      fc.array(bytes, { minLength: 1, maxLength: 50 }),
      fc.nat(1),
      fc.nat(1),
      u53,
      (keys, consistency, flags, minRevision) => {
        const buffer = new ReadKeyBuffer();
        for (const key of keys) buffer.add(key);
        // Consistency 0 is linearizable, and 1 is stale. Flag 1 asks for no values.
        const frame = buffer.encodeFrame(consistency, flags, minRevision);
        assert.equal(frame.length, buffer.frameBytes);
        const body = frameBody(frame);
        const batch = ReadBatch.getRootAsReadBatch(new ByteBuffer(body));
        assert.deepEqual(
          [batch.consistency(), batch.flags(), batch.minRevision()],
          [consistency, flags, BigInt(minRevision)],
        );
        assert.deepEqual(
          [...(batch.keyLengthsArray() ?? [])],
          keys.map((key) => key.length),
        );
        assert.deepEqual(Buffer.from(batch.dataArray() ?? []), Buffer.concat(keys));
        assert.deepEqual(decodeReadSummary(body), {
          linearizable: consistency === 0,
          isFromCrossShardSnapshot: false,
          noValues: flags === 1,
          minRevision,
          keyCount: keys.length,
        });
        assert.deepEqual(
          decodeReadKeys(body).map((key) => [...key]),
          keys.map((key) => [...key]),
        );
      },
    ),
    { numRuns: 100 },
  );
});

test('any scan request decodes to the encoded values', () => {
  const request = fc.record({
    linearizable: fc.boolean(),
    minRevision: u53,
    first: bytes,
    end: bytes,
    reverse: fc.boolean(),
    keysOnly: fc.boolean(),
    limit: fc.integer({ min: 1, max: 0xffff_ffff }),
    pageBytes: u32,
    snapshot: u53,
  });
  fc.assert(
    fc.property(request, (scan) => {
      const decoded = decodeScanRequest(frameBody(encodeScanRequest(scan)));
      assert.deepEqual(
        { ...decoded, first: [...decoded.first], end: [...decoded.end] },
        { ...scan, first: [...scan.first], end: [...scan.end] },
      );
    }),
    { numRuns: 200 },
  );
});

test('ResultReader returns each result of a valid batch in order', () => {
  // Four commands. The third is a transaction that failed (status 1): its `count` is the number of failed conditions,
  // whose results follow it. In those, `count` is the condition's index. The flags are 1 (key present), 2 (is a
  // condition) and 4 (value omitted).
  const response = buildResultBatch({
    status: 0,
    firstRevision: 7,
    count: 4,
    lastSequence: 3,
    results: [
      { number: -5 },
      { flags: 1, value: Buffer.from('old'), revision: 2 },
      { status: 1, count: 2 },
      { status: 1, flags: 2, count: 0 },
      { status: 1, flags: 7, count: 3, valueLength: 99, revision: 5 },
      { flags: 1, value: Buffer.from('x'), revision: 1 },
    ],
  });
  const result = new ResultReader(response);
  assert.deepEqual(
    [result.status, result.firstRevision, result.count, result.lastSequence, result.hasResults],
    [0, 7, 4, 3, true],
  );
  const decodedRows = [];
  while (result.next()) {
    decodedRows.push([
      result.commandStatus,
      result.present,
      result.isValueOmitted,
      result.conditionCount,
      result.revision,
      result.number,
      Buffer.from(result.copyValue()).toString(),
    ]);
  }
  assert.deepEqual(decodedRows, [
    [0, false, false, 0, 0, -5, ''],
    [0, true, false, 0, 2, 0, 'old'],
    [1, false, false, 2, 0, 0, ''],
    [1, false, false, 0, 0, 0, ''],
    [1, true, true, 3, 5, 0, ''],
    [0, true, false, 0, 1, 0, 'x'],
  ]);
});

test('an inconsistent result batch is rejected before any result is read', () => {
  const invalid = [
    { status: 9 },
    { count: 2, results: [{}] },
    { count: 1, results: [{ status: 9 }] },
    { count: 1, results: [{ valueLength: 3 }] },
    { count: 1, results: [{ flags: 1, valueLength: 3 }] },
    { count: 1, results: [{ status: 1, count: 1 }] },
    { count: 1, results: [{}, { flags: 2, status: 1 }] },
    { count: 2, results: [{ status: 1, count: 1 }, {}] },
  ];
  for (const response of invalid)
    assert.throws(
      () => new ResultReader(buildResultBatch(response)),
      { code: 'ERAFT_BAD_REQUEST' },
      JSON.stringify(response),
    );
});

test('read results and scan pages return their entries in order, and inconsistent ones are rejected', () => {
  const { revision, entries } = decodeReadResult(
    buildReadResult(12, [
      { present: true, value: Buffer.from('v'), revision: 3 },
      { present: false },
      { present: true, valueOmitted: true, valueLength: 500, revision: 4 },
    ]),
  );
  assert.equal(revision, 12);
  // If one of the next 3 values was omitted, this returns the total size of all three.
  assert.equal(entries.peekOmittedBytes(3), 501);
  const decodedRows = [];
  while (entries.next())
    decodedRows.push([
      entries.present,
      entries.isValueOmitted,
      entries.valueBytes,
      entries.revision,
      Buffer.from(entries.copyValue()).toString(),
    ]);
  assert.deepEqual(decodedRows, [
    [true, false, 1, 3, 'v'],
    [false, false, 0, 0, ''],
    [true, true, 500, 4, ''],
  ]);
  const page = decodeScanPage(
    buildScanPage({
      revision: 9,
      more: true,
      snapshot: 5,
      entries: [{ present: true, key: Buffer.from('k'), value: Buffer.from('v'), revision: 1 }],
    }),
  );
  assert.deepEqual([page.revision, page.more, page.snapshot, page.entries.next()], [9, true, 5, true]);
  assert.deepEqual(
    [Buffer.from(page.entries.copyKey()).toString(), Buffer.from(page.entries.copyValue()).toString()],
    ['k', 'v'],
  );
  const invalidEntries = [
    [{ present: false, valueLength: 1 }],
    [{ present: true, valueLength: 2 }],
    [{ present: true, key: Buffer.from('k'), value: Buffer.from('v') }],
  ];
  for (const list of invalidEntries)
    assert.throws(() => decodeReadResult(buildReadResult(1, list)), { code: 'ERAFT_BAD_REQUEST' });
  assert.throws(() => decodeScanPage(buildScanPage({ revision: 1, more: true, snapshot: 0, entries: [] })), {
    code: 'ERAFT_BAD_REQUEST',
  });
});

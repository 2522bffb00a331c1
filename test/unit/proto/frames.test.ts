// Round-trip tests of the frames between clients and nodes (docs/internals/protocol.md). Each has a 16-byte header and
// a FlatBuffers body. The hand-written encoders are also compared with the generated FlatBuffers code.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteBuffer } from 'flatbuffers';
import {
  allocateWriteFrame,
  COMMAND,
  type Command,
  CommandBuffer,
  createCommand,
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
import { type CommandResult, decodeResultBatch } from '../../../ts/proto/result-batch.js';
import {
  decodeScanPage,
  decodeScanRequest,
  encodeScanRequest,
  type ScanSnapshot,
  SNAPSHOT,
} from '../../../ts/proto/scan-frames.js';
import { fc } from '../../support/fast-check.js';
import { ReadBatch } from '../../support/proto/generated/command/read-batch.js';
import {
  buildReadResult,
  buildResultBatch,
  buildScanPage,
  type CommandResultFields,
  committed,
  type ResultBatchFields,
} from '../../support/result-encoders.js';

const bytes = fc.uint8Array({ maxLength: 200 });
const u53 = fc.maxSafeNat();
const i53 = fc.maxSafeInteger();
const u32 = fc.nat(0xffff_ffff);

/** An arbitrary increment. The encoders do not interpret `flags` or `parts`. */
const command = fc.record({
  kind: fc.constant(COMMAND.increment),
  flags: fc.nat(1023),
  parts: fc.nat(0xffff),
  key: bytes,
  value: bytes,
  operands: i53.map((by) => ({ by })),
});

function batchFrame(commands: readonly Command[]): Buffer {
  const buffer = new CommandBuffer();
  for (const cmd of commands) buffer.add(cmd);
  const frame = allocateWriteFrame(buffer.headerCount, buffer.dataBytes);
  buffer.copyHeaders(frame, WRITE_FRAME_HEADERS_OFFSET, 0, buffer.headerCount);
  buffer.copyData(frame, writeFrameDataOffset(buffer.headerCount), 0, buffer.dataBytes);
  assert.equal(frame.length, 16 + buffer.batchBytes);
  return frame;
}

test('any frame header decodes to the encoded values', async () => {
  await fc.assert(
    fc.property(fc.nat(255), u32, u32, u32, bytes, (kind, group, request, deadlineMs, body) => {
      const frame = encodeFrame(kind, group, request, deadlineMs, body);
      // A deadline of 0 means that there is none.
      assert.deepEqual(readFrameHeader(frame), { kind, group, request, deadlineMs: deadlineMs || undefined });
      assert.deepEqual(frameBody(frame), body);
    }),
    { examples: [[1, 2, 3, 0, new Uint8Array(0)]] },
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

/** Proves that a batch comes from the client that registered the session. */
const SECRET = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8);

test('a command batch from the hand-written encoder is read correctly by the generated code', async () => {
  await fc.assert(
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
        assert.deepEqual(decodeBatchSummary(body), {
          session: session || undefined,
          sequence,
          acknowledged,
          headerCount: commands.length,
        });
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
              header?.operand(),
            ],
            [cmd.kind, cmd.flags, cmd.parts, cmd.key.length, cmd.value.length, 0, BigInt(cmd.operands.by)],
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

test('a command is decoded with the named operand that it was encoded with, and an absent one stays absent', () => {
  const commands = [
    createCommand(COMMAND.put, 'k', 'v'),
    createCommand(COMMAND.put, 'k', 'v', { ttlMs: 5 }),
    createCommand(COMMAND.increment, 'k', '', { by: 0 }),
    createCommand(COMMAND.deleteRange, 'a', 'b'),
    createCommand(COMMAND.deleteRange, 'a', 'b', { limit: 0 }),
    createCommand(COMMAND.revisionIs, 'k'),
    createCommand(COMMAND.countIs, 'a', 'b', { count: 0 }),
    createCommand(COMMAND.decide, '', 'lock', { chunkIndex: 0 }),
  ];
  const fieldsOf = ({ kind, flags, operands }: Command) => ({ kind, flags, operands });
  assert.deepEqual(decodeCommands(frameBody(batchFrame(commands))).map(fieldsOf), commands.map(fieldsOf));
});

test('short and long strings in a command are encoded as UTF-8', () => {
  const buffer = new CommandBuffer();
  const long = 'ä€😀'.repeat(20_000);
  buffer.add(createCommand(COMMAND.put, 'schlüssel', long));
  assert.deepEqual([buffer.lastKeyBytes(), buffer.lastValueBytes()], [10, 180_000]);
  const frame = allocateWriteFrame(1, buffer.dataBytes);
  buffer.copyHeaders(frame, WRITE_FRAME_HEADERS_OFFSET, 0, 1);
  buffer.copyData(frame, writeFrameDataOffset(1), 0, buffer.dataBytes);
  const [decoded] = decodeCommands(frameBody(frame));
  assert.equal(Buffer.from(decoded?.value ?? []).toString(), long);
});

test('a registration frame has one command and no session', () => {
  const body = frameBody(encodeRegisterFrame(SECRET));
  assert.deepEqual(decodeBatchSummary(body), { session: undefined, sequence: 0, acknowledged: 0, headerCount: 1 });
  assert.equal(decodeCommands(body)[0]?.kind, COMMAND.register);
});

test('a read batch from the hand-written encoder is read correctly by the generated code', async () => {
  await fc.assert(
    fc.property(
      fc.array(bytes, { minLength: 1, maxLength: 50 }),
      fc.nat(1),
      fc.nat(1),
      u53,
      u53,
      (keys, consistency, flags, minRevision, snapshotId) => {
        const buffer = new ReadKeyBuffer();
        for (const key of keys) buffer.add(key);
        // Consistency 0 is linearizable, and 1 is stale. Flag 1 asks for no values.
        const frame = buffer.encodeFrame(consistency, flags, minRevision, snapshotId);
        assert.equal(frame.length, buffer.frameBytes);
        const body = frameBody(frame);
        const batch = ReadBatch.getRootAsReadBatch(new ByteBuffer(body));
        assert.deepEqual(
          [batch.consistency(), batch.flags(), batch.minRevision(), batch.snapshotId()],
          [consistency, flags, BigInt(minRevision), BigInt(snapshotId)],
        );
        assert.deepEqual(
          [...(batch.keyLengthsArray() ?? [])],
          keys.map((key) => key.length),
        );
        assert.deepEqual(Buffer.from(batch.dataArray() ?? []), Buffer.concat(keys));
        assert.deepEqual(decodeReadSummary(body), {
          hasRedisCommands: false,
          linearizable: consistency === 0,
          snapshotId: snapshotId || undefined,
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

test('any scan request decodes to the encoded values', async () => {
  const request = fc.record({
    linearizable: fc.boolean(),
    minRevision: u53,
    first: bytes,
    end: bytes,
    reverse: fc.boolean(),
    keysOnly: fc.boolean(),
    limit: fc.integer({ min: 1, max: 0xffff_ffff }),
    pageBytes: u32,
    snapshot: fc.constantFrom<ScanSnapshot>(SNAPSHOT.none, SNAPSHOT.open, { type: 'existing', id: 1 }),
  });
  await fc.assert(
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

const OLD = new Uint8Array([1, 2]);
const OLD_ENTRY = { revision: 2, ttlMs: undefined, collection: undefined, value: OLD, valueBytes: 2 };
const [OMITTED, HASH, FLUSHED] = [1, 1 << 1, 1 << 5];

/** The encoded results of one command, and what they are decoded to. */
const RESULTS: [CommandResultFields[], CommandResult][] = [
  [[{ type: 'noMatch' }], { type: 'noMatch' }],
  [[{ type: 'counter', operands: [-5] }], { type: 'counter', value: -5 }],
  [[{ type: 'fencingToken', operands: [8] }], { type: 'fencingToken', token: 8 }],
  [[{ type: 'previous' }], { type: 'previous', entry: undefined }],
  [[{ type: 'previous', operands: [2], value: OLD }], { type: 'previous', entry: OLD_ENTRY }],
  [
    [
      { type: 'failedCondition' },
      { type: 'failedCondition', conditionIndex: 3, flags: OMITTED | HASH, valueLength: 99, operands: [5, 60] },
      { type: 'conditionsFailed' },
    ],
    {
      type: 'conditionsFailed',
      failed: [
        { index: 0, current: undefined },
        { index: 3, current: { revision: 5, ttlMs: 60, collection: 'hash', value: undefined, valueBytes: 99 } },
      ],
    },
  ],
  [
    [committed([{}, { type: 'deleted', operands: [1] }])],
    { type: 'committed', operations: [{ type: 'done' }, { type: 'deleted', keyCount: 1 }] },
  ],
  [
    [{ type: 'operationRejected', operands: ['notANumber', 2] }],
    { type: 'operationRejected', reason: 'notANumber', index: 2 },
  ],
  [[{ type: 'redisScriptMissing' }], { type: 'redisScriptMissing', cost: 0 }],
  [
    [{ type: 'redisReplies', operands: [7], flags: FLUSHED, value: Buffer.from('x') }],
    { type: 'redisReplies', cost: 7, replies: 'x', hasWatchedKeyChanged: false, hasFlushed: true },
  ],
  [[{ type: 'changeLogEnd', flags: OMITTED, valueLength: 16 }], { type: 'omitted' }],
  [[{ type: 'resolved', value: Buffer.from('m') }], { type: 'resolved', shardEnd: 'm' }],
];

test('each result of a valid batch is decoded to its variant, in order', () => {
  const header = { status: 0, firstRevision: 7, count: RESULTS.length };
  const response = buildResultBatch({ ...header, results: RESULTS.flatMap(([encoded]) => encoded) });
  assert.deepEqual(decodeResultBatch(response), { ...header, results: RESULTS.map(([, decoded]) => decoded) });
});

test('an inconsistent result batch is rejected before any result is read', () => {
  const invalid: ResultBatchFields[] = [
    { status: 10 },
    { firstRevision: 0 },
    { count: 2, results: [{}] },
    { count: 1, results: [{ type: 99 }] },
    { count: 1, results: [{ type: 'rejected', operands: [99] }] },
    { count: 1, results: [{ type: 'previous', operands: [1], valueLength: 3 }] },
    { count: 1, results: [{ type: 'conditionsFailed' }] },
    { count: 1, results: [{}, { type: 'failedCondition' }] },
    { count: 1, results: [{ type: 'failedCondition' }, {}] },
  ];
  for (const response of invalid)
    assert.throws(
      () => decodeResultBatch(buildResultBatch({ firstRevision: 1, ...response })),
      { code: 'ERAFT_BAD_REQUEST' },
      JSON.stringify(response),
    );
});

test('a read result returns its entries in order', () => {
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
      entries.present ? entries.revision : entries.absenceToken,
      Buffer.from(entries.copyValue()).toString(),
    ]);
  assert.deepEqual(decodedRows, [
    [true, false, 1, 3, 'v'],
    [false, false, 0, undefined, ''],
    [true, true, 500, 4, ''],
  ]);
});

test('a scan page decodes to the encoded values', () => {
  const page = decodeScanPage(
    buildScanPage({
      revision: 9,
      more: true,
      snapshotId: 5,
      entries: [{ present: true, key: Buffer.from('k'), value: Buffer.from('v'), revision: 1 }],
    }),
  );
  assert.deepEqual([page.revision, page.more, page.snapshotId, page.entries.next()], [9, true, 5, true]);
  assert.deepEqual(
    [Buffer.from(page.entries.copyKey()).toString(), Buffer.from(page.entries.copyValue()).toString()],
    ['k', 'v'],
  );
});

test('an inconsistent read result or scan page is rejected', () => {
  const invalidEntries = [
    [{ present: false, valueLength: 1 }],
    [{ present: true, valueLength: 2 }],
    [{ present: true, key: Buffer.from('k'), value: Buffer.from('v') }],
  ];
  for (const list of invalidEntries)
    assert.throws(() => decodeReadResult(buildReadResult(1, list)), { code: 'ERAFT_BAD_REQUEST' });
  assert.throws(() => decodeScanPage(buildScanPage({ revision: 1, more: true, entries: [] })), {
    code: 'ERAFT_BAD_REQUEST',
  });
});

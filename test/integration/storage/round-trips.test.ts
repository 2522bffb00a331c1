// Tests each call from TypeScript into the Rust storage engine, with the bytes that a node would pass.
//
// Sealing a record writes its header and checksum. An asynchronous call takes a tag, a request id that is returned with
// its response. A hard state is passed to `log.submit` as four numbers: group, term, vote and commit index.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { EraftError, errorCodeFromWire } from '../../../ts/base/errors.js';
import { LIMITS, MiB } from '../../../ts/base/limits.js';
import { COMMAND, COMMAND_FLAG, type Command, createCommand, encodeCommands } from '../../../ts/proto/command-batch.js';
import { FRAME_HEADER_BYTES } from '../../../ts/proto/frame.js';
import { CONSISTENCY, decodeReadResult, ReadKeyBuffer } from '../../../ts/proto/read-batch.js';
import { decodeResultBatch } from '../../../ts/proto/result-batch.js';
import { decodeScanPage, SNAPSHOT } from '../../../ts/proto/scan-frames.js';
import { CACHED_HEADER_BYTES, RECORD_INFO, RECORD_INFO_LENGTH, RECORD_KINDS } from '../../../ts/storage/index.js';
import {
  bytesWritten,
  encodeFramedBatch,
  fullScanRequest,
  GROUP,
  makeTempDir,
  putBatch,
  StorageDriver,
} from '../../support/storage.js';
import { errorWithCode } from './error-matcher.js';

const text = (bytes: Uint8Array): string => Buffer.from(bytes).toString();

function encodeReadBatch(...keys: string[]): Uint8Array {
  const keyBuffer = new ReadKeyBuffer();
  for (const key of keys) keyBuffer.add(key);
  return keyBuffer
    .encodeFrame(CONSISTENCY.linearizable, /* flags */ 0, /* minRevision */ 0)
    .subarray(FRAME_HEADER_BYTES);
}

test('a sealed and submitted record becomes durable, is applied, and yields one result per batch', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  const { log, stateMachine } = driver.storage;
  const record = driver.buildRecord(putBatch({ a: '1', b: '2' }), putBatch({ c: '3' }));
  const out = new Float64Array(4 * RECORD_INFO_LENGTH);
  assert.equal(log.inspectRecords(record, 0, record.length, out), 1);
  assert.deepEqual(
    [out[RECORD_INFO.index], out[RECORD_INFO.term], out[RECORD_INFO.firstRevision], out[RECORD_INFO.count]],
    [1, 1, 1, 3],
  );
  assert.deepEqual(
    [out[RECORD_INFO.bytes], out[RECORD_INFO.kind], out[RECORD_INFO.group]],
    [record.length, RECORD_KINDS.commands, GROUP],
  );
  // The submission is durable once `poll()` reports its WAL sequence number.
  const walSequence = log.submit(record, 0, record.length, new Float64Array([GROUP, 1, 1, 0]), 1);
  await driver.waitUntil(() => driver.storage.poll().durableSeq >= walSequence);
  assert.ok(driver.storage.poll().durableHardStateSeq >= walSequence);
  assert.equal(stateMachine.apply(GROUP, 1, /* wantResults */ true, /* isUrgent */ true), true);
  assert.deepEqual([stateMachine.appliedIndex(GROUP), stateMachine.revision(GROUP)], [1, 3]);
  const [result] = driver.takeResults();
  assert.ok(result);
  assert.deepEqual([result.lastIndex, result.term, result.group, result.batches.length], [1, 1, GROUP, 2]);
  const readers = result.batches.map((batch) => decodeResultBatch(batch));
  assert.deepEqual(
    readers.map((reader) => [reader.status, reader.firstRevision, reader.count]),
    [
      [0, 1, 2],
      [0, 3, 1],
    ],
  );
  await driver.close();
});

test('inspectRecords rejects a corrupt or truncated record, and an output array that is too small', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  const records = Buffer.concat([
    driver.buildRecord(putBatch({ a: '1' })),
    driver.buildRecord(),
    driver.buildRecord(putBatch({ b: '2' })),
  ]);
  const lastRecordOffset = records.length - driver.buildRecord(putBatch({ b: '2' })).length;
  const out = new Float64Array(3 * RECORD_INFO_LENGTH);
  assert.equal(driver.storage.log.inspectRecords(records, 0, records.length, out), 3);
  const assertRejected = (bytes: Uint8Array, fields: Float64Array): void =>
    assert.throws(
      () => driver.storage.log.inspectRecords(bytes, 0, bytes.length, fields),
      errorWithCode('ERAFT_BAD_REQUEST'),
    );
  // Flip a bit at the start of the last record, further inside it, and at its end.
  for (const offset of [lastRecordOffset, lastRecordOffset + 30, records.length - 1]) {
    const damaged = Uint8Array.from(records);
    damaged[offset] = (damaged[offset] ?? 0) ^ 4;
    assertRejected(damaged, out);
  }
  // The input ends inside the second record, which consists of only a header.
  assertRejected(records.subarray(0, lastRecordOffset - 8), out);
  assertRejected(records, new Float64Array(2 * RECORD_INFO_LENGTH));
  await driver.close();
});

test('verifyBatch reports the kind of a batch, its range deletions and its range conditions', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  const verify = (...commands: Command[]) => {
    const frame = encodeCommands(GROUP, commands);
    return driver.storage.log.verifyBatch(frame, FRAME_HEADER_BYTES, frame.length);
  };
  const plain = { kind: 'singleShard', commandCount: 1, rangeConditionCount: 0, deletesRange: false };
  const put = createCommand(COMMAND.put, 'a', '1');
  const puts = Array.from({ length: LIMITS.batchCommandsMax }, () => put);
  assert.deepEqual(verify(...puts), { ...plain, commandCount: puts.length });
  const deletion = createCommand(COMMAND.deleteRange, 'a', 'b');
  assert.deepEqual(verify(put, deletion), { ...plain, commandCount: 2, deletesRange: true });
  const countIs = createCommand(COMMAND.countIs, 'a', 'b', { count: 0 });
  const conditions = Array.from({ length: LIMITS.transactionRangesMax }, () => countIs);
  const transact = { ...createCommand(COMMAND.transact, ''), parts: conditions.length + 1 };
  assert.deepEqual(verify(transact, ...conditions, put), { ...plain, rangeConditionCount: conditions.length });
  assert.deepEqual(verify({ ...put, flags: COMMAND_FLAG.crossShard }), { ...plain, kind: 'crossShard' });
  await driver.close();
});

test('verifyBatch returns the command count of a valid batch, and throws for an invalid one', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  const { log } = driver.storage;
  const batch = putBatch({ a: '1', b: '2' });
  const buffer = Buffer.concat([Buffer.from('before--'), batch, Buffer.from('behind')]);
  assert.equal(log.verifyBatch(buffer, 8, 8 + batch.length).commandCount, 2);
  // This range includes the surrounding bytes, so it is invalid.
  assert.throws(() => log.verifyBatch(buffer, 0, buffer.length), errorWithCode('ERAFT_BAD_REQUEST'));
  const large = putBatch({ ['k'.repeat(5000)]: 'v' });
  assert.throws(() => log.verifyBatch(large, 0, large.length), errorWithCode('ERAFT_KEY_TOO_LARGE'));
  await driver.close();
});

test('invalid arguments are rejected without side effects', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  const { log, stateMachine } = driver.storage;
  const record = driver.buildRecord(putBatch({ a: '1' }));
  const noHardStates = new Float64Array(0);
  const badRequest = errorWithCode('ERAFT_BAD_REQUEST');
  // In order: an end past the buffer, a start inside the record, a missing hard state, and two invalid terms.
  assert.throws(() => log.submit(record, 0, record.length + 1, noHardStates, 0), badRequest);
  assert.throws(() => log.submit(record, 8, record.length, noHardStates, 0), badRequest);
  assert.throws(() => log.submit(record, 0, record.length, noHardStates, 1), badRequest);
  assert.throws(() => log.submit(record, 0, 0, new Float64Array([1, 2 ** 53, 0, 0]), 1), badRequest);
  assert.throws(() => log.submit(record, 0, 0, new Float64Array([1, 1.5, 0, 0]), 1), badRequest);
  assert.throws(() => log.compact(GROUP, Number.NaN), badRequest);
  assert.throws(() => stateMachine.apply(GROUP, -1, /* wantResults */ true, /* isUrgent */ true), badRequest);
  assert.throws(
    () => stateMachine.read(GROUP, record, 0, 8, record, 8),
    badRequest,
    'overlapping input and output must be rejected',
  );
  assert.throws(() => log.readTail(GROUP, 1, 1, 100, record, record.length + 1), badRequest);
  assert.equal(driver.storage.poll().queuedBytes, 0);
  assert.equal(driver.storage.poll().hasFailed, false);
  await driver.close();
});

test('a read from memory returns synchronously, with as many responses as fit the buffer', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  const { stateMachine } = driver.storage;
  await driver.writeAndApply(putBatch({ a: '1', b: '2', c: '3' }));
  // Two read batches, with the tags 7 and 8.
  const requests = Buffer.concat([
    encodeFramedBatch(7, encodeReadBatch('b', 'x')),
    encodeFramedBatch(8, encodeReadBatch('a')),
  ]);
  const out = new Uint8Array(4096);
  const readInto = (buffer: Uint8Array, start = 0) =>
    stateMachine.read(GROUP, requests, 0, requests.length, buffer, start);
  const refused = readInto(out.subarray(0, 8));
  assert.ok(refused.kind === 'tooSmall' && refused.bytesNeeded > 8);
  const { bytesNeeded } = refused;
  assert.equal(bytesWritten(readInto(out.subarray(0, bytesNeeded))), bytesNeeded, 'only the first response fits');
  assert.ok(bytesWritten(readInto(out, 16)) > bytesNeeded);
  // The first response starts at offset 16: its length (u32), its tag (u32), and then its bytes.
  const view = new DataView(out.buffer);
  assert.deepEqual([view.getUint32(20, true)], [7]);
  const read = decodeReadResult(out.subarray(24, 24 + view.getUint32(16, true)));
  assert.equal(read.revision, 3);
  assert.ok(read.entries.next() && read.entries.present);
  assert.deepEqual([text(read.entries.copyValue()), read.entries.revision], ['2', 2]);
  assert.ok(read.entries.next() && !read.entries.present);
  await driver.close();
});

test('a scan returns a page asynchronously, and fails once its read snapshot is closed', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  const { stateMachine } = driver.storage;
  await driver.writeAndApply(putBatch({ a: '1', b: '2', c: '3' }));
  // The first page opens a read snapshot. The request for the second page fails, because that snapshot was closed.
  const firstPageRequest = fullScanRequest(/* limit */ 2, SNAPSHOT.open);
  stateMachine.scan(GROUP, /* tag */ 21, firstPageRequest, 0, firstPageRequest.length);
  const [response] = await driver.waitForResponses();
  assert.ok(response);
  assert.deepEqual([response.tag, response.status], [21, 0]);
  const page = decodeScanPage(response.bytes);
  assert.deepEqual([page.entries.count, page.more], [2, true]);
  assert.ok(page.snapshotId);
  stateMachine.closeReadSnapshot(page.snapshotId);
  const secondPageRequest = fullScanRequest(/* limit */ 2, { type: 'existing', id: page.snapshotId });
  stateMachine.scan(GROUP, /* tag */ 22, secondPageRequest, 0, secondPageRequest.length);
  const [lostSnapshotResponse] = await driver.waitForResponses();
  assert.equal(errorCodeFromWire(lostSnapshotResponse?.status ?? 0), 'ERAFT_SNAPSHOT_LOST');
  await driver.close();
});

test('fetch and readTail return the same record, and nothing beyond the end of the log', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  const { log } = driver.storage;
  await driver.writeAndApply(putBatch({ a: '1', b: '2', c: '3' }));
  // `fetch` reads log entries from disk, and `readTail` from memory. Both take (group, from, to, maxBytes, ...).
  log.fetch(GROUP, 1, 1, MiB, /* tag */ 23);
  const [fetched] = await driver.waitForResponses();
  const tail = new Uint8Array(4096);
  const bytes = bytesWritten(log.readTail(GROUP, 1, 1, MiB, tail, 0));
  assert.equal(log.readTail(GROUP, 2, 2, MiB, tail, 0).kind, 'miss');
  assert.deepEqual(fetched?.bytes, tail.slice(0, bytes));
  log.fetch(GROUP, 2, 2, MiB, /* tag */ 24);
  const [outOfRange] = await driver.waitForResponses();
  assert.equal(errorCodeFromWire(outOfRange?.status ?? 0), 'ERAFT_BAD_REQUEST');
  await driver.close();
});

test('a cached read synchronously returns the value, reports a missing key, or reports the required buffer size', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  await driver.writeAndApply(putBatch({ a: '12345' }));
  const { stateMachine } = driver.storage;
  assert.equal(driver.getCached('a'), '12345');
  assert.equal(stateMachine.getCached(GROUP, Buffer.from('b'), new Uint8Array(9)).kind, 'absent');
  const tooSmall = stateMachine.getCached(GROUP, Buffer.from('a'), new Uint8Array(4));
  assert.deepEqual(tooSmall, { kind: 'tooSmall', bytesNeeded: CACHED_HEADER_BYTES + 5 });
  await driver.close();
});

test('hard state, configuration, entries and the applied index survive a reopen', async (t) => {
  const dir = makeTempDir(t);
  const driver = await StorageDriver.open({ dir });
  const directoryId = driver.storage.identity.directoryId;
  // A node is uninitialized until it first votes or acknowledges an entry.
  assert.equal(driver.storage.identity.uninitialized, true);
  driver.storage.markInitialized();
  assert.equal(driver.storage.identity.uninitialized, false);
  await driver.writeAndApply(putBatch({ a: '1' }));
  driver.storage.log.saveConf(GROUP, /* index */ 1, Buffer.from('members'));
  const walSequence = driver.storage.log.submit(new Uint8Array(0), 0, 0, new Float64Array([GROUP, 5, 2, 1]), 1);
  await driver.waitUntil(() => driver.storage.poll().durableSeq >= walSequence);
  await driver.close();
  const reopened = await StorageDriver.open({ dir });
  assert.deepEqual(
    [reopened.storage.identity.directoryId, reopened.storage.identity.uninitialized],
    [directoryId, false],
  );
  const [group] = reopened.storage.recoveredGroups();
  assert.ok(group);
  assert.deepEqual([group.term, group.vote, group.commit, group.lastIndex], [5, 2, 1, 1]);
  assert.deepEqual([group.confIndex, text(group.conf ?? new Uint8Array(0))], [1, 'members']);
  // `termRuns` has a (first index, term) pair for each term in the log, and `sizes` has the size of each entry.
  assert.deepEqual([[...group.termRuns], group.sizes.length, group.nextRevision], [[1, 1], 1, 2]);
  assert.deepEqual([group.appliedIndex, group.appliedRevision, group.flushedIndex], [1, 1, 1]);
  await reopened.close();
});

test('a flush advances the flushed index, up to which the log may be compacted', async (t) => {
  const driver = await StorageDriver.open({ dir: makeTempDir(t) });
  const { log, stateMachine } = driver.storage;
  await driver.writeAndApply(putBatch({ a: '1' }));
  assert.equal(stateMachine.flushedIndex(GROUP), 0);
  stateMachine.flush();
  await driver.waitUntil(() => driver.storage.poll().flushCount === 1);
  assert.equal(stateMachine.flushedIndex(GROUP), 1);
  log.compact(GROUP, 1);
  assert.equal(log.compactedIndex(GROUP), 0, 'compaction deletes only whole segments');
  const stats = driver.storage.stats();
  // The histogram of fsync latencies has one more bucket than it has boundaries.
  assert.ok(stats.syncCount > 0 && stats.syncBuckets.length === stats.syncBucketMicros.length + 1);
  await driver.close();
});

test('an overloaded WAL rejects records but still accepts hard state', async (t) => {
  const driver = await StorageDriver.open({
    dir: makeTempDir(t),
    queueBytesMax: 1,
    mode: 'stepped',
    memoryDisk: t.name,
  });
  const record = driver.buildRecord(putBatch({ a: '1' }));
  driver.storage.log.submit(record, 0, record.length, new Float64Array(0), 0);
  const next = driver.buildRecord(putBatch({ a: '2' }));
  assert.throws(
    () => driver.storage.log.submit(next, 0, next.length, new Float64Array(0), 0),
    (error) => EraftError.is(error) && error.code === 'ERAFT_OVERLOADED' && error.outcome === 'not-applied',
  );
  assert.ok(driver.storage.log.submit(next, 0, 0, new Float64Array([GROUP, 2, 1, 0]), 1) > 0);
  await driver.close();
});

test('the error codes in Rust match those in TypeScript', () => {
  const source = readFileSync(join(import.meta.dirname, PACKAGE_ROOT, 'native/core/src/engine/error.rs'), 'utf8');
  const codes = [...source.matchAll(/^ {4}\w+ = (\d+) => "(\w+)",$/gm)];
  assert.ok(codes.length > 10);
  for (const [, wireCode, name] of codes) assert.equal(errorCodeFromWire(Number(wireCode)), name);
});

/** The package root, relative to build/test/integration/storage. */
const PACKAGE_ROOT = '../../../..';

// Tests the lifecycle of a Raft group in the storage engine: split, key range lookup, wrong-shard errors and removal.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { errorCodeFromWire } from '../../../ts/base/errors.js';
import { FRAME_HEADER_BYTES } from '../../../ts/proto/frame.js';
import { CONSISTENCY, ReadKeyBuffer } from '../../../ts/proto/read-batch.js';
import { BATCH_STATUS, decodeResultBatch } from '../../../ts/proto/result-batch.js';
import { encodeSplit, type Split } from '../../../ts/proto/split-record.js';
import { RECORD_HEADER_BYTES, RECORD_KINDS } from '../../../ts/storage/index.js';
import { encodeFramedBatch, GROUP, makeTempDir, putBatch, StorageDriver } from '../../support/storage.js';

/** An encoded Raft configuration, which the storage engine treats as opaque bytes. */
const CONF = Uint8Array.from([1, 2, 3, 4]);
/** A node id that needs more than 32 bits, to check that it is not truncated. */
const NODE_ID = 7 * 2 ** 32 + 1;

const bytes = (text: string): Uint8Array => new Uint8Array(Buffer.from(text));

/** Appends a split entry in term 1 at log time 5, and waits until it is applied. */
async function applySplit(driver: StorageDriver, splitRecord: Split): Promise<void> {
  const payload = encodeSplit(splitRecord);
  const end = RECORD_HEADER_BYTES + payload.length;
  // A record is padded to a multiple of 8 bytes. `sealRecord` writes its header and checksum.
  const record = new Uint8Array(Math.ceil(end / 8) * 8);
  record.set(payload, RECORD_HEADER_BYTES);
  const index = ++driver.lastIndex;
  driver.storage.log.sealRecord(
    record,
    0,
    end,
    RECORD_KINDS.split,
    GROUP,
    index,
    /* term */ 1,
    /* time */ 5,
    driver.nextRevision,
    /* count */ 0,
  );
  // The child's initial hard state: group id, term, vote and commit index.
  const hardStates = new Float64Array([splitRecord.group, 3, NODE_ID, 0]);
  const walSequence = driver.storage.log.submit(record, 0, record.length, hardStates, /* hardStateCount */ 1);
  driver.storage.log.startWrite();
  await driver.waitUntil(() => driver.storage.poll().durableSeq >= walSequence);
  driver.storage.stateMachine.apply(GROUP, index, /* wantResults */ false, /* isUrgent */ true);
  await driver.waitUntil(() => driver.storage.stateMachine.appliedIndex(GROUP) >= index);
}

/**
 * Reads `key` from `group`. Returns undefined if the read succeeds immediately, from memory. Otherwise returns the
 * error code of the asynchronous response.
 */
async function readErrorCode(driver: StorageDriver, group: number, key: string): Promise<string | undefined> {
  const keyBuffer = new ReadKeyBuffer();
  keyBuffer.add(key);
  const request = encodeFramedBatch(
    /* tag */ 3,
    keyBuffer.encodeFrame(CONSISTENCY.stale, /* flags */ 0, /* minRevision */ 0).subarray(FRAME_HEADER_BYTES),
  );
  const out = new Uint8Array(4096);
  driver.storage.stateMachine.read(group, request, 0, request.length, out, 0);
  // The output starts with the length of the result, which is zero if the response comes later.
  if (new DataView(out.buffer).getUint32(0, true) > 0) return undefined;
  const [response] = await driver.waitForResponses();
  return errorCodeFromWire(response?.status ?? 0);
}

test('a split creates a child group with its own key range, which survives a reopen and can be removed', async (t) => {
  const dir = makeTempDir(t);
  let driver = await StorageDriver.open({ dir });
  assert.equal(driver.storage.stateMachine.keyRange(GROUP), null);
  await driver.writeAndApply(putBatch({ a: '1', z: '2' }));
  driver.takeResults();
  assert.equal(driver.storage.poll().splitCount, 0);
  await applySplit(driver, { group: 2, key: bytes('m'), conf: CONF });
  assert.equal(driver.storage.poll().splitCount, 1);
  // A child is unreported until `takeSplitChildren` returns it.
  assert.ok(driver.storage.hasUnreportedSplitChild());
  const [child] = driver.storage.takeSplitChildren();
  assert.deepEqual(child, { group: 2, parent: GROUP, index: 2, term: 1, time: 5, revision: 2, conf: CONF });
  assert.deepEqual(driver.storage.takeSplitChildren(), []);
  assert.ok(!driver.storage.hasUnreportedSplitChild());

  const { stateMachine } = driver.storage;
  // `system` is true only for the group that holds the cluster's metadata keys.
  const range = stateMachine.keyRange(GROUP);
  assert.deepEqual([range?.start, range?.end, range?.system], [bytes(''), bytes('m'), false]);
  assert.deepEqual(stateMachine.keyRange(2)?.start, bytes('m'));
  // 'z' now belongs to the child, so a cached read from the parent misses.
  assert.equal(stateMachine.getCached(GROUP, bytes('z'), new Uint8Array(8)).kind, 'miss');
  assert.equal(stateMachine.getCached(2, bytes('z'), new Uint8Array(32)).kind, 'written');
  assert.deepEqual(
    [await readErrorCode(driver, GROUP, 'a'), await readErrorCode(driver, GROUP, 'z')],
    [undefined, 'ERAFT_WRONG_SHARD'],
  );
  await driver.writeAndApply(putBatch({ b: '1', z: '3' }));
  const [result] = driver.takeResults();
  assert.equal(decodeResultBatch(result?.batches[0] as Uint8Array).status, BATCH_STATUS.wrongShard);

  await driver.close();
  driver = await StorageDriver.open({ dir });
  const groups = driver.storage
    .recoveredGroups()
    .map((state) => [state.group, state.vote, state.compactedIndex, state.conf]);
  // The child's log starts after index 2, the index of the split entry.
  assert.deepEqual(groups.at(-1), [2, NODE_ID, 2, CONF]);

  driver.storage.removeReplica(/* group */ 2, /* replicaId */ NODE_ID, /* tag */ 9);
  const [response] = await driver.waitForResponses();
  // Status 0 means success.
  assert.deepEqual([response?.tag, response?.status, response?.bytes.length], [9, 0, 0]);
  assert.equal(driver.storage.stateMachine.keyRange(2), null);
  await driver.close();
  driver = await StorageDriver.open({ dir });
  assert.deepEqual(driver.storage.tombstones(), [{ group: 2, replicaId: NODE_ID }]);
  assert.equal(driver.storage.recoveredGroups().length, 1);
  await driver.close();
});

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { WalBatch, type WalWrite } from '../../../ts/multiraft/log/wal-batch.js';

/** Records the submissions to a WAL. The sequence number of a submission is its position plus one. */
class RecordingLog {
  readonly submissions: { records: Uint8Array; hardStates: number[] }[] = [];
  isFull = false;

  submit(buffer: Uint8Array, start: number, end: number, hardStates: Float64Array, count: number): number {
    if (this.isFull) throw new EraftError('ERAFT_OVERLOADED', 'the queue is full');
    return this.submissions.push({
      records: buffer.slice(start, end),
      hardStates: [...hardStates.slice(0, 4 * count)],
    });
  }
}

function writeOf(group: number, bytes: number, hardState: WalWrite['hardState'] = null): WalWrite {
  return { group, hardState, records: new Uint8Array(bytes).fill(group), walSeq: undefined };
}

function flush(batch: WalBatch, writes: readonly WalWrite[]): (number | undefined)[] {
  for (const write of writes) batch.add(write);
  batch.flush();
  return writes.map(({ walSeq }) => walSeq);
}

test('the small writes of several groups share one submission, and a large write is left out', () => {
  const log = new RecordingLog();
  const writes = [writeOf(2, 2), writeOf(3, 1_000_000), writeOf(4, 1, { term: 7, vote: 8, commit: 9 })];
  assert.deepEqual(flush(new WalBatch(log), writes), [1, undefined, 1]);
  assert.deepEqual(log.submissions, [{ records: Uint8Array.of(2, 2, 4), hardStates: [4, 7, 8, 9] }]);
});

test('writes that exceed one batch each get the sequence number of their own submission', () => {
  for (const bytes of [8, 3_000]) {
    const log = new RecordingLog();
    const writes = Array.from({ length: 2_000 }, (_, i) => writeOf(i + 1, bytes, { term: 0, vote: 0, commit: 0 }));
    flush(new WalBatch(log), writes);
    assert.ok(log.submissions.length > 1);
    for (const { group, walSeq = 0 } of writes) assert.ok(log.submissions[walSeq - 1]?.hardStates.includes(group));
    const bytesOf = (parts: { records: Uint8Array }[]) => Buffer.concat(parts.map(({ records }) => records));
    assert.ok(bytesOf(log.submissions).equals(bytesOf(writes)));
  }
});

test('writes that a full WAL queue refuses are neither marked as submitted nor submitted later', () => {
  const log = new RecordingLog();
  const batch = new WalBatch(log);
  log.isFull = true;
  assert.deepEqual(flush(batch, [writeOf(2, 8), writeOf(3, 8)]), [undefined, undefined]);
  log.isFull = false;
  flush(batch, [writeOf(4, 1)]);
  assert.deepEqual(log.submissions, [{ records: Uint8Array.of(4), hardStates: [] }]);
});

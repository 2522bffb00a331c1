// Unit tests of `LeaderWritePipeline`, which tracks a leader's proposed writes, and `ResultDispatcher`, which delivers
// the results of applied entries to that pipeline. A result must reach only the write that was proposed at the same
// index and term.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../ts/base/random.js';
import { PendingRequest } from '../../../ts/kv/pending-request.js';
import { requestPool } from '../../../ts/kv/pools.js';
import { LoadMeter } from '../../../ts/kv/split/load-meter.js';
import { Counters } from '../../../ts/kv/status/metrics.js';
import { LeaderWritePipeline, ResultDispatcher, type WritePipelineDeps } from '../../../ts/kv/write-pipeline.js';
import { BufferPool, Slab } from '../../../ts/multiraft/log/staging.js';
import type { Replica } from '../../../ts/multiraft/replica.js';
import { COMMAND, encodeSingleCommand } from '../../../ts/proto/command-batch.js';
import { DEFAULT_COST_BUDGETS } from '../../../ts/proto/cost-budgets.js';
import { FRAME } from '../../../ts/proto/frame.js';
import type { KvStateMachine } from '../../../ts/storage/index.js';
import { REJECTOR } from '../../support/rejector.js';
import { SEED } from '../../support/seeds.js';
import { decodeResponse, errorCodeOrKind } from '../../support/simulated/frames.js';

/**
 * Encodes the results of the log entry at (`index`, `term`) in the storage engine's format: a header of 32 bytes, then
 * for each client batch a header of 8 bytes and its result. Here there is one batch, whose result is arbitrary bytes.
 */
function encodeResults(index: number, term: number, batchResult: Uint8Array): Buffer {
  const padded = Math.ceil(batchResult.length / 8) * 8;
  const bytes = Buffer.alloc(32 + 8 + padded);
  bytes.writeBigUInt64LE(BigInt(index), 0);
  bytes.writeBigUInt64LE(BigInt(term), 8);
  bytes.writeUInt32LE(1, 16); // The number of batches.
  bytes.writeUInt32LE(8 + padded, 20); // The size of all that follows the entry's header.
  bytes.writeUInt32LE(1, 24); // The group id.
  bytes.writeUInt32LE(batchResult.length, 32);
  bytes.set(batchResult, 40);
  return bytes;
}

/**
 * Creates a pipeline for group 1. `propose` adds a pending write, and `apply` delivers encoded results. `responses`
 * collects what the writes' clients receive: the result as text, or an error code.
 */
function setUp(proposeBatch = (): void => undefined): {
  writes: LeaderWritePipeline;
  responses: string[];
  apply: (bytes: Buffer) => void;
  propose: (index: number, term: number) => void;
} {
  const responses: string[] = [];
  let queue: Buffer[] = [];
  const deps = {
    clock: { now: () => 0 },
    counters: new Counters(),
    costBudgets: () => DEFAULT_COST_BUDGETS,
    growth: { hasRoomFor: () => true, restrict: () => undefined },
    log: { verifyBatch: () => ({ kind: 'singleShard', commandCount: 1, rangeConditionCount: 0, deletesRange: false }) },
    proposalPool: requestPool(100_000, 10),
  } as unknown as WritePipelineDeps;
  const replica = {
    proposeBatch,
    blockingFullDisks: [],
    damage: { isIntact: true },
    commitIndex: 0,
    applyTarget: 0,
    status: () => ({ durableIndex: 0 }),
  } as unknown as Replica;
  const writes = new LeaderWritePipeline(deps, replica, new LoadMeter(seededRandom(SEED)));
  const stateMachine = {
    takeResults: (out: Uint8Array) => {
      const next = queue.shift();
      if (next === undefined) return { kind: 'written', bytes: 0 };
      out.set(next);
      return { kind: 'written', bytes: next.length };
    },
  } as unknown as KvStateMachine;
  const resultDispatcher = new ResultDispatcher(stateMachine);
  const reply = (frame: Uint8Array): void => {
    const body = Buffer.from(frame.subarray(16)).toString(); // Skip the frame header.
    responses.push(frame[0] === FRAME.writeReply ? body : errorCodeOrKind(decodeResponse(frame)));
  };
  const propose = (index: number, term: number): void => {
    // The numbers are the group id, the request id and the deadline.
    const waiter = new PendingRequest(REJECTOR, { alive: true, reply }, FRAME.write, 1, index, 1_000);
    const record = {
      // The buffer that holds the proposal's bytes, from `start` to `end`. Its content does not matter here.
      slab: new Slab(new BufferPool()),
      start: 0,
      end: 8,
      commandCount: 1,
      batchCount: 1,
    };
    writes.onProposed(index, term, record, [waiter]);
    resultDispatcher.markWaiting(1, writes);
  };
  const apply = (bytes: Buffer): void => {
    queue = [bytes];
    resultDispatcher.drain(bytes.length);
  };
  return { writes, responses, apply, propose };
}

test('a result is delivered to the pending write with the same index and term', () => {
  const { responses, apply, propose } = setUp();
  propose(5, 2);
  propose(6, 2);
  apply(encodeResults(4, 2, Buffer.from('not ours')));
  apply(encodeResults(5, 2, Buffer.from('five')));
  apply(encodeResults(6, 2, Buffer.from('six')));
  assert.deepEqual(responses, ['five', 'six']);
});

test('a write whose batch the replica fails to take is not matched with the next batch', () => {
  let callCount = 0;
  const { writes } = setUp(() => {
    if (callCount++ === 0) throw new RangeError('Array buffer allocation failed');
  });
  const request = (id: number) =>
    new PendingRequest(REJECTOR, { alive: true, reply: () => undefined }, FRAME.write, 1, id, 1_000);
  const [failed, next] = [request(1), request(2)];
  const frame = encodeSingleCommand(1, COMMAND.put, 'key');
  assert.throws(() => writes.propose(frame, failed), RangeError);
  writes.propose(frame, next);
  const record = { slab: new Slab(new BufferPool()), start: 0, end: 8, commandCount: 1, batchCount: 1 };
  assert.equal(writes.takeWaiters(record)[0], next);
  assert.equal(failed.mayBeApplied, false);
});

test('a result with a different term at the same index fails the pending write with an unknown outcome', () => {
  const { responses, apply, propose } = setUp();
  propose(5, 2);
  propose(6, 2);
  apply(encodeResults(5, 3, Buffer.from('of another client')));
  assert.deepEqual(responses, ['ERAFT_OUTCOME_UNKNOWN']);
});

test('on a leadership change, writes from earlier terms get an unknown outcome and writes from the current term are kept', () => {
  const { writes, responses, apply, propose } = setUp();
  propose(5, 2);
  propose(6, 3);
  writes.onLeadershipChange(true, 3); // Leader in term 3.
  assert.deepEqual(responses, ['ERAFT_OUTCOME_UNKNOWN']);
  apply(encodeResults(6, 3, Buffer.from('six')));
  writes.onLeadershipChange(false, 4); // No longer the leader in term 4.
  assert.deepEqual(responses, ['ERAFT_OUTCOME_UNKNOWN', 'six']);
  assert.equal(writes.hasPendingProposals, false);
});

test('results are requested only for index ranges with a pending write, even while an earlier range is executing', () => {
  const { writes, propose } = setUp();
  // `wantsResults(from, to)` tells whether a pending write has a log index in (from, to].
  assert.equal(writes.wantsResults(3, 9), false);
  propose(5, 2);
  propose(8, 2);
  // The test delivers no results for this range, as if another thread were still executing it. Write 5 stays pending.
  assert.equal(writes.wantsResults(3, 5), true);
  assert.equal(writes.wantsResults(5, 7), false);
  assert.equal(writes.wantsResults(7, 9), true);
  assert.equal(writes.wantsResults(8, 12), false);
});

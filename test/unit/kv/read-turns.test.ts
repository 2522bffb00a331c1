// A read that misses the caches has no response to count, so the time that it took must end the turn.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Pool } from '../../../ts/base/pool.js';
import { ReadExecutor } from '../../../ts/kv/reads/read-executor.js';
import { ReadRound } from '../../../ts/kv/reads/read-round.js';
import { BufferPool } from '../../../ts/multiraft/log/staging.js';
import { FRAME, frameBody, writeFrameHeader } from '../../../ts/proto/frame.js';
import { encodeRedisReadFrame } from '../../../ts/redis/proto/reads.js';
import { DirectReadQueue } from '../../../ts/server/threads/direct-read-queue.js';
import { BATCH_HEADER_BYTES } from '../../../ts/storage/index.js';
import { SAMPLE_READS } from '../../support/redis-reads.js';

const READ_COUNT = 100;
const FRAME_OF_READ = encodeRedisReadFrame(SAMPLE_READS);
writeFrameHeader(FRAME_OF_READ, 0, FRAME.read, /* group */ 1, /* requestId */ 1, /* deadlineMs */ 0);

/** Each runs one turn with `READ_COUNT` reads. The storage engine calls `miss`, and reports one miss in each call. */
const TURNS: Record<string, (now: () => number, miss: () => number) => void> = {
  'the Raft thread': (now, miss) => {
    const bufferPool = new BufferPool();
    const stateMachine = { read: () => ({ kind: 'written', bytes: miss() }) };
    const deps = {
      clock: { now },
      cluster: { membership: {} },
      turns: { requestDataTurn: () => undefined },
      bufferPool,
      stateMachine,
    };
    const executor = new ReadExecutor(deps as never, new Pool(0));
    const round = new ReadRound({ damage: { state: {} }, appliedIndex: 0 } as never, bufferPool, /* term */ 0);
    const pending = { sink: {}, releaseIfAbandoned: () => false };
    for (let tag = 1; tag <= READ_COUNT; tag++) round.addRead(frameBody(FRAME_OF_READ), tag, pending as never);
    executor.add(round);
    executor.serve();
  },
  'a listener thread': (now, miss) => {
    const turnEnds: (() => void)[] = [];
    const queue = new DirectReadQueue({
      clock: { now, endOfTurn: (end: () => void) => turnEnds.push(end) },
      storage: { roleIn: () => 'follower', leaseLogTime: () => 1, readBatches: miss },
      send: () => undefined,
    } as never);
    for (let i = 0; i < READ_COUNT; i++) queue.handle(FRAME_OF_READ, { alive: true, reply: () => undefined });
    turnEnds[0]?.();
  },
};

for (const [thread, runTurn] of Object.entries(TURNS))
  test(`on ${thread}, slow misses end the turn, and fast ones do not`, () => {
    const missesInTurn = (msPerMiss: number): number => {
      let count = 0;
      const miss = (): number => {
        count++;
        return BATCH_HEADER_BYTES;
      };
      runTurn(() => count * msPerMiss, miss);
      return count;
    };
    // A turn's budget lasts 8 ms (`TURN_BYTES / READ_BYTES_PER_MS`), which two misses of 4 ms use up.
    assert.deepEqual([missesInTurn(4), missesInTurn(0.01)], [2, READ_COUNT]);
  });

// Unit test of `Forwarder`, which passes a request to the leader's node and relays the response. It limits the number
// of requests in flight. The fake network never delivers a response.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { memoryShares, SIMULATED_MEMORY_BYTES } from '../../../ts/base/memory-budget.js';
import { PendingRequest } from '../../../ts/kv/pending-request.js';
import { createRequestPools } from '../../../ts/kv/pools.js';
import { Forwarder, type ForwarderDeps } from '../../../ts/kv/routing/forwarder.js';
import { Counters } from '../../../ts/kv/status/metrics.js';
import { DEFAULT_NODE_LIMITS } from '../../../ts/multiraft/options.js';
import { FRAME } from '../../../ts/proto/frame.js';
import { REJECTOR } from '../../support/rejector.js';
import { decodeResponse, errorCodeOrKind, readFrame } from '../../support/simulated/frames.js';

function createForwarder(forwardFramesMax: number, queuedBytes = 0) {
  const limits = { ...DEFAULT_NODE_LIMITS, forwardFramesMax };
  const deps = {
    network: { connected: () => true, send: () => true, queuedBytes: () => queuedBytes },
    turns: { requestNetworkFlush: () => undefined },
    clock: { now: () => 0 },
    random: () => 0,
    limits,
    pools: createRequestPools(memoryShares(SIMULATED_MEMORY_BYTES), limits),
    counters: new Counters(),
  } as unknown as ForwarderDeps;
  const forwarder = new Forwarder(deps);
  const codes: string[] = [];
  const reply = (frame: Uint8Array): void => void codes.push(errorCodeOrKind(decodeResponse(frame)));
  const forward = (group = 1): PendingRequest => {
    const pending = new PendingRequest(REJECTOR, { alive: true, reply }, FRAME.read, group, /* requestId */ 1, 1_000);
    assert.equal(forwarder.forward(readFrame(['a']), pending, 2), true); // To node 2.
    return pending;
  };
  return { forwarder, codes, forward };
}

test('a shard whose leader does not respond leaves forwarding slots for other shards', () => {
  const { codes, forward } = createForwarder(16);
  for (let i = 0; i < 16; i++) forward(/* group */ 2);
  forward(/* group */ 3);
  assert.deepEqual(codes, []);
  forward(/* group */ 2);
  assert.deepEqual(codes, ['ERAFT_OVERLOADED']);
});

test('a forwarded request whose response is lost frees its slot when it expires', () => {
  const { forwarder, codes, forward } = createForwarder(2);
  const unanswered = [forward(), forward()];
  forwarder.tick();
  forward();
  assert.deepEqual(codes, ['ERAFT_OVERLOADED']);
  for (const pending of unanswered) pending.expire();
  forwarder.tick();
  forward();
  assert.deepEqual(codes, ['ERAFT_OVERLOADED', 'ERAFT_READ_TIMEOUT', 'ERAFT_READ_TIMEOUT']);
  assert.equal(forwarder.pendingCount, 1);
});

test("clients cannot use the half of a peer's send queue that is reserved for replication", () => {
  const { forwarder } = createForwarder(10, DEFAULT_NODE_LIMITS.peerQueueBytesMax / 2 + 1);
  const isForwarded = (isInternal: boolean): boolean => {
    const requester = { alive: true, isInternal, reply: () => undefined };
    return forwarder.forward(readFrame(['a']), new PendingRequest(REJECTOR, requester, FRAME.write, 1, 1, 1_000), 2);
  };
  assert.deepEqual([false, true].map(isForwarded), [false, true]);
});

test('a read that finds the send queue full can be retried, instead of taking the node for unreachable', () => {
  const { codes, forward } = createForwarder(10, DEFAULT_NODE_LIMITS.peerQueueBytesMax / 2 + 1);
  forward();
  assert.deepEqual(codes, ['ERAFT_OVERLOADED']);
});

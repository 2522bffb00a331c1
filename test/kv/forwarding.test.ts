// Unit test of `Forwarder`, which passes a request to the leader's node and relays the response. It limits the number
// of requests in flight, here to two. The fake network never delivers a response.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { KvContext } from '../../ts/kv/context.js';
import { PendingRequest } from '../../ts/kv/pending-request.js';
import { Forwarder } from '../../ts/kv/routing/forwarder.js';
import { Counters } from '../../ts/kv/status/metrics.js';
import { FRAME } from '../../ts/proto/frame.js';
import { decodeResponse, errorCodeOrKind, readFrame } from '../support/simulated/frames.js';

test('a forwarded request whose response is lost frees its slot when it expires', () => {
  const context = {
    network: { connected: () => true, send: () => true },
    multiRaft: { requestNetworkFlush: () => undefined },
    clock: { now: () => 0 },
    random: () => 0,
    limits: { forwardFramesMax: 2 },
    counters: new Counters(),
    reject: (pending: PendingRequest, error: Parameters<PendingRequest['fail']>[0]) => pending.fail(error),
  } as unknown as KvContext;
  const forwarder = new Forwarder(context);
  const codes: string[] = [];
  const reply = (frame: Uint8Array): void => void codes.push(errorCodeOrKind(decodeResponse(frame)));
  const forward = (): PendingRequest => {
    const pending = new PendingRequest({ alive: true, reply }, FRAME.read, 1, 1, 1_000); // Group, request id, deadline.
    assert.equal(forwarder.forward(readFrame(['a']), pending, 2), true); // To node 2.
    return pending;
  };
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

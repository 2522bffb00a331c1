// Round-trip tests of the client protocol's control frames: hello and welcome (the handshake), leader, status,
// close-snapshot (releases a scan's read snapshot) and error.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Builder } from 'flatbuffers';
import { ERRORS, EraftError, type ErrorCode } from '../../../ts/base/errors.js';
import {
  decodeCloseReadSnapshot,
  decodeError,
  decodeHello,
  decodeLeader,
  decodeStatusReply,
  decodeWelcome,
  encodeCloseReadSnapshot,
  encodeError,
  encodeHello,
  encodeLeader,
  encodeStatusReply,
  encodeWelcome,
} from '../../../ts/proto/connection-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../../../ts/proto/frame.js';
import { ErrorReply } from '../../../ts/proto/generated/client/error-reply.js';
import { parseClusterStatus } from '../../../ts/proto/status.js';

test('hello, welcome, leader, status and close-snapshot frames decode to the encoded values', () => {
  const hello = { versionMin: 1, versionMax: 3, features: 2n ** 63n + 1n, cluster: 'ab', client: 'ü' };
  assert.deepEqual(decodeHello(frameBody(encodeHello(hello))), hello);
  const welcome = {
    version: 2,
    features: 0n,
    cluster: 'c'.repeat(32),
    node: 3,
    server: 'eraft 0.1.0',
    keyBytesMax: 1,
    valueBytesMax: 2,
    frameBytesMax: 3,
    batchCommandsMax: 4,
    inflightBatchesMax: 5,
  };
  assert.deepEqual(decodeWelcome(frameBody(encodeWelcome(welcome))), welcome);
  const notice = { target: { id: 2, address: '[::1]:2460' }, endpoints: 'a:1,b:2', removed: false };
  const leader = encodeLeader(notice, /* group */ 9);
  assert.deepEqual(readFrameHeader(leader), { kind: FRAME.leader, group: 9, request: 0, deadlineMs: undefined });
  assert.deepEqual(decodeLeader(frameBody(leader)), notice);
  for (const target of [undefined, { id: 2, address: undefined }])
    assert.deepEqual(decodeLeader(frameBody(encodeLeader({ ...notice, target }, 9))).target, target);
  assert.equal(decodeStatusReply(frameBody(encodeStatusReply('{"ü":1}', /* group */ 1, /* requestId */ 5))), '{"ü":1}');
  assert.equal(decodeCloseReadSnapshot(frameBody(encodeCloseReadSnapshot(2 ** 52, 1, 5))), 2 ** 52);
});

test('an error with any code keeps its code, message, outcome and details when encoded and decoded', () => {
  for (const code of Object.keys(ERRORS) as ErrorCode[]) {
    for (const outcome of ['not-applied', 'unknown'] as const) {
      const error = new EraftError(code, `about ${code}`, {
        outcome,
        leader: { id: 2, address: 'a:1' },
        bytes: 5,
        bytesMax: 4,
      });
      const decoded = decodeError(frameBody(encodeError(error, /* group */ 1, /* requestId */ 7)));
      assert.deepEqual(
        [decoded.code, decoded.message, decoded.outcome, decoded.leader, decoded.bytes, decoded.bytesMax],
        [code, error.message, error.outcome, error.leader, 5, 4],
      );
    }
  }
});

test('an error with an unknown code keeps its outcome', () => {
  const errorBodyWithUnknownCode = (outcome?: number): Uint8Array => {
    const builder = new Builder(64);
    ErrorReply.startErrorReply(builder);
    ErrorReply.addCode(builder, 999);
    if (outcome !== undefined) ErrorReply.addOutcome(builder, outcome);
    builder.finish(ErrorReply.endErrorReply(builder));
    return builder.asUint8Array();
  };
  // On the wire, outcome 1 is `not-applied`, and 2 is `unknown`.
  assert.equal(decodeError(errorBodyWithUnknownCode(1)).outcome, 'not-applied');
  assert.equal(decodeError(errorBodyWithUnknownCode(2)).outcome, 'unknown');
  assert.equal(decodeError(errorBodyWithUnknownCode()).outcome, 'unknown', 'a missing outcome is decoded as unknown');
});

test('an error with a very long message is still encoded, and keeps the start of the message', () => {
  for (const text of ['€'.repeat(30_000), 'x'.repeat(16_384), '😀'.repeat(9_000)]) {
    const decoded = decodeError(frameBody(encodeError(new EraftError('ERAFT_IO', text), 1, 1)));
    assert.equal(decoded.message.slice(0, 1_000), text.slice(0, 1_000));
  }
});

test('a malformed cluster status is rejected with ERAFT_BAD_REQUEST', () => {
  const nodeStatus = { id: 1, address: 'a:1', reachable: true, role: 'leader' };
  const valid = { clusterId: 'c', leader: null, nodes: [nodeStatus] };
  assert.deepEqual(parseClusterStatus(JSON.stringify(valid)), valid);
  for (const invalid of [
    '',
    'null',
    '[]',
    '{}',
    JSON.stringify({ ...valid, nodes: [{ ...nodeStatus, id: '1' }] }),
    JSON.stringify({ ...valid, leader: 'x' }),
  ]) {
    assert.throws(() => parseClusterStatus(invalid), { code: 'ERAFT_BAD_REQUEST' });
  }
});

// Tests `ConnectionHub`, the state that all WebSocket connections of a server share. It batches the responses of each
// turn (one iteration of the event loop), and limits the memory of requests in flight.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { systemClock } from '../../../ts/base/clock.js';
import { EraftError } from '../../../ts/base/errors.js';
import { KiB, MiB } from '../../../ts/base/limits.js';
import { SILENT_LOGGER } from '../../../ts/base/logger.js';
import { encodeHello } from '../../../ts/proto/connection-frames.js';
import { readFrameHeader } from '../../../ts/proto/frame.js';
import type { BackendSocket } from '../../../ts/server/backends/backend.js';
import { sharedCounts } from '../../../ts/server/common/shared-counts.js';
import { DEFAULT_SERVER_LIMITS } from '../../../ts/server/limits.js';
import { createServerPools, RequestPool } from '../../../ts/server/pools.js';
import { Server } from '../../../ts/server/server.js';
import { ConnectionHub } from '../../../ts/server/websocket/connection-hub.js';
import { FakeNode, HELLO, writeFrame } from './fake-node.js';

function newHub(requestMemory: RequestPool): ConnectionHub {
  const clock = systemClock({ keepAlive: false });
  const pools = { ...createServerPools(DEFAULT_SERVER_LIMITS, clock), requests: requestMemory };
  const deps = { limits: DEFAULT_SERVER_LIMITS, counts: sharedCounts(), pools, logger: SILENT_LOGGER, clock };
  return new ConnectionHub(deps, queueMicrotask);
}

test('responses of the same turn share one socket write, and those of the next turn use another', async () => {
  const socketWrites: number[][] = [];
  const socket: BackendSocket = {
    remote: '',
    bufferedBytes: 0,
    send: (frames) => socketWrites.push(frames.map((frame) => readFrameHeader(frame).request)) > 0,
    pause: () => undefined,
    resume: () => undefined,
    close: () => undefined,
    terminate: () => undefined,
  };
  const hub = newHub(new RequestPool(MiB));
  const node = new FakeNode();
  hub.attach(node);
  const connection = hub.open(socket);
  connection.onFrame(encodeHello(HELLO), /* isBinary */ true);
  // Send write requests with the ids 1 to 4. They wait in `node.pending` until the test responds.
  for (const n of [1, 2, 3, 4]) connection.onFrame(writeFrame(n), /* isBinary */ true);
  await new Promise(setImmediate);
  for (const frame of node.pending.slice(0, 3)) frame.respond();
  await new Promise(setImmediate);
  node.pending[3]?.respond();
  await new Promise(setImmediate);
  // Each socket write is a list of request ids. The first has the two frames of the handshake, whose id is 0.
  assert.deepEqual(socketWrites, [[0, 0], [1, 2, 3], [4]]);
  connection.onClose(/* code: normal closure */ 1000);
});

test('the only response is sent at once, but a response waits while another request is in flight', async () => {
  const socketWrites: number[][] = [];
  const noop = (): undefined => undefined;
  const hub = newHub(new RequestPool(MiB));
  const node = new FakeNode();
  hub.attach(node);
  const connection = hub.open({
    ...{ remote: '', bufferedBytes: 0, copiesOnSend: true, pause: noop, resume: noop, close: noop, terminate: noop },
    send: (frames) => socketWrites.push(frames.map((frame) => readFrameHeader(frame).request)) > 0,
  });
  connection.onFrame(encodeHello(HELLO), /* isBinary */ true);
  await new Promise(setImmediate);
  socketWrites.length = 0;
  connection.onFrame(writeFrame(1), /* isBinary */ true);
  node.pending[0]?.respond();
  assert.deepEqual(socketWrites, [[1]]);
  for (const n of [2, 3]) connection.onFrame(writeFrame(n), /* isBinary */ true);
  for (const frame of node.pending.slice(1)) frame.respond();
  await new Promise(setImmediate);
  assert.deepEqual(socketWrites, [[1], [2, 3]]);
  connection.onClose(/* code: normal closure */ 1000);
});

test('when some clients flood the server, a request from another client is still admitted', () => {
  const requestMemory = new RequestPool(100 * KiB);
  const hub = newHub(requestMemory);
  const node = new FakeNode();
  hub.attach(node);
  const connect = () => {
    const noop = (): undefined => undefined;
    const socket = { remote: '', bufferedBytes: 0, send: () => true, pause: noop, resume: noop };
    const connection = hub.open({ ...socket, close: noop, terminate: noop });
    connection.onFrame(encodeHello(HELLO), /* isBinary */ true);
    return connection;
  };
  const heavyClients = [connect(), connect(), connect(), connect()];
  for (const connection of heavyClients) for (let n = 1; n <= 100; n += 1) connection.onFrame(writeFrame(n, KiB), true);
  const lightClient = connect();
  lightClient.onFrame(writeFrame(1, KiB), true);
  assert.equal(node.pending.at(-1)?.requester, lightClient);
  for (const connection of [...heavyClients, lightClient]) connection.onClose(1000);
  assert.equal(requestMemory.used, 0);
});

test('invalid or contradictory limits are rejected with an error that names the limit', async () => {
  // In order: `pauseBytes` is not below the size at which a connection is closed, no connection is allowed, and
  // `bytesInFlightTotalMax` is smaller than a frame.
  for (const limits of [{ pauseBytes: 64 * MiB }, { connectionsMax: 0 }, { bytesInFlightTotalMax: 1 }]) {
    await assert.rejects(Server.listen({ limits }), (error) => {
      assert.ok(EraftError.is(error) && error.code === 'ERAFT_CONFIG');
      assert.match(error.message, new RegExp(`${Object.keys(limits)[0]}`));
      return true;
    });
  }
});

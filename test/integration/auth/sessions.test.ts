import assert from 'node:assert/strict';
import { on, once } from 'node:events';
import { WebSocket } from 'ws';
import { LIMITS } from '../../../ts/base/limits.js';
import {
  COMMAND,
  createCommand,
  encodeRegisterFrame,
  replaceCommands,
  stampRequest,
} from '../../../ts/proto/command-batch.js';
import { encodeHello } from '../../../ts/proto/connection-frames.js';
import { FRAME, FRAME_HEADER_BYTES, frameBody } from '../../../ts/proto/frame.js';
import { BATCH_STATUS } from '../../../ts/proto/result-batch.js';
import { type AuthNode, authNodeTest, bearerHeader, createUserWithToken } from '../../support/access-control.js';
import { appendFrame, decodeResponse, SESSION_SECRET } from '../../support/simulated/frames.js';

const REGISTRATIONS_PER_ROUND = 256;

/** Connects a new user. Returns a function that sends writes together, and resolves with the last response. */
async function connectUser({ store, address }: AuthNode, name: string) {
  const headers = bearerHeader(await createUserWithToken(store, name, { write: [name] }));
  const socket = new WebSocket(`ws://${address}/v1/ws`, { headers });
  await once(socket, 'open');
  socket.send(encodeHello({ versionMin: 2, versionMax: 2, features: 0n, cluster: store.clusterId, client: '' }));
  await once(socket, 'message');
  return async (...frames: Buffer[]) => {
    for (const [i, frame] of frames.entries()) {
      stampRequest(frame, FRAME.write, /* requestId */ i + 1, /* deadlineMs */ 60_000);
      socket.send(frame);
    }
    let unanswered = frames.length;
    for await (const [message] of on(socket, 'message')) {
      const response = decodeResponse(message);
      if (response.kind === 'error') throw response.error;
      if (response.kind === 'written' && --unanswered === 0) return response;
    }
    return assert.fail();
  };
}

/** Returns a frame that registers a session for `owner`. The node must ignore an owner that a client names. */
function registerAs(owner: number): Buffer {
  const frame = encodeRegisterFrame(SESSION_SECRET);
  const body = replaceCommands(frameBody(frame), [createCommand(COMMAND.register, '', '', { owner })]);
  return Buffer.concat([frame.subarray(0, FRAME_HEADER_BYTES), body]);
}

authNodeTest('a user who fills the table of sessions evicts only its own', async (node) => {
  const [ada, eve] = [await connectUser(node, 'ada'), await connectUser(node, 'eve')];
  // A session's id is the revision of its registration.
  const [adaSession, eveSession] = [(await ada(registerAs(1))).revision, (await eve(registerAs(1))).revision];
  for (let count = 0; count < LIMITS.sessionsMax; count += REGISTRATIONS_PER_ROUND)
    await eve(...Array.from({ length: REGISTRATIONS_PER_ROUND }, (_, i) => registerAs(2 + count + i)));
  const adaWrite = await ada(appendFrame('ada', 'x', { session: adaSession, sequence: 1 }));
  const eveWrite = await eve(appendFrame('eve', 'x', { session: eveSession, sequence: 1 }));
  assert.deepEqual([adaWrite.status, eveWrite.status], [BATCH_STATUS.applied, BATCH_STATUS.sessionUnknown]);
});

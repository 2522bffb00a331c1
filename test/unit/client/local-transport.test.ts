// Tests the transport through which an embedded store calls the node in its own process.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { KeyValueClient } from '../../../ts/client/key-value-client.js';
import { LocalTransport } from '../../../ts/client/local-transport.js';
import { encodeError, encodeStatusReply } from '../../../ts/proto/connection-frames.js';
import { readFrameHeader } from '../../../ts/proto/frame.js';

for (const code of ['ERAFT_FAILED', 'ERAFT_CLOSED'] as const) {
  test(`after an in-process node returns ${code}, later calls fail without another request`, async () => {
    let requestCount = 0;
    const transport = new LocalTransport({
      isStopped: true,
      handle: (frame, from) => {
        requestCount++;
        const { group, request } = readFrameHeader(frame);
        const error = new EraftError(code, 'the node has stopped', { outcome: 'not-applied' });
        from.reply(encodeError(error, group, request));
      },
    });
    const kv = new KeyValueClient({ transport });
    const key = Buffer.from('key');
    await assert.rejects(kv.get(key, { timeoutMs: 60_000 }), { code });
    await assert.rejects(kv.put(key, key, { timeoutMs: 60_000 }), { code });
    assert.equal(requestCount, 1);
    await kv.close();
  });
}

test('ERAFT_FAILED for one request does not end the transport to a node that is still running', async () => {
  const status = { clusterId: '', leader: null, nodes: [] };
  let requestCount = 0;
  const transport = new LocalTransport({
    isStopped: false,
    handle: (frame, from) => {
      const { group, request } = readFrameHeader(frame);
      const error = new EraftError('ERAFT_FAILED', 'a bug in one handler', { outcome: 'not-applied' });
      if (++requestCount === 1) from.reply(encodeError(error, group, request));
      else from.reply(encodeStatusReply(JSON.stringify(status), group, request));
    },
  });
  await using kv = new KeyValueClient({ transport });
  assert.deepEqual(await kv.status(), status);
});

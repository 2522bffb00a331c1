// Every kind of outgoing connection succeeds, although one of its steps always takes longer than the first attempt may.
import assert from 'node:assert/strict';
import dns from 'node:dns';
import { connect } from 'node:net';
import { type TestContext, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { httpGet } from '../../../ts/cli/http-get.js';
import { Client } from '../../../ts/client.js';
import { parseHostPort } from '../../../ts/transport/address.js';
import { startFakeNode } from '../client/socket-helpers.js';
import { closeAll, createTestNode, startFakePeer } from './harness.js';

/** A first attempt has about 300 ms in these tests. */
const DELAY_MS = 1_000;
const TICK_MS = 50;

/** Waits for `DELAY_MS` in ticks, as a peer's timeout does, so that a pause of the process prolongs both. */
async function delayInTicks(): Promise<void> {
  for (let ms = 0; ms < DELAY_MS; ms += TICK_MS) await delay(TICK_MS);
}

/** Each returns an address that leads to `port`. The key is the name of the step in error messages. */
const SLOW_STEPS: Record<string, (t: TestContext, port: number) => Promise<string>> = {
  async 'DNS lookup'(t, port) {
    const { lookup } = dns;
    t.mock.method(dns, 'lookup', (_: string, options: dns.LookupAllOptions, callback: () => void) =>
      delayInTicks().then(() => lookup('127.0.0.1', options, callback)),
    );
    return `node-${port}.test:${port}`;
  },
  async handshake(t, port) {
    const { server, address } = await startFakePeer(async (socket) => {
      await delayInTicks();
      const upstream = connect(port, '127.0.0.1').on('error', () => undefined);
      socket.pipe(upstream.unref()).pipe(socket);
    });
    t.after(() => void server.close());
    return address;
  },
};

for (const [step, slowDown] of Object.entries(SLOW_STEPS)) {
  test(`a peer connects despite a slow ${step}, and names it meanwhile`, async (t) => {
    const [one, two] = [createTestNode(1), createTestNode(2)];
    t.after(() => closeAll(one, two));
    await two.network.start(two.handler);
    await one.network.start(one.handler);
    one.network.setAddress(2, await slowDown(t, two.network.port));
    two.network.setAddress(1, `127.0.0.1:${one.network.port}`);
    await one.handler.waitFor(({ kind, value }) => kind === 'peerError' && JSON.stringify(value).includes(step));
    await one.handler.waitForConnected(2);
  });

  test(`a client connects despite a slow ${step}, and names it if it cannot wait`, async (t) => {
    const node = await startFakeNode();
    const address = await slowDown(t, node.port);
    await assert.rejects(Client.connect(address, { connectTimeoutMs: 300, timeoutMs: 500 }), new RegExp(step));
    await using client = await Client.connect(address, { connectTimeoutMs: 300, timeoutMs: 60_000 });
    await client.put('key', 'value');
  });
}

test('the timeout of a status request begins after the lookup', async (t) => {
  const { server, address } = await startFakePeer((socket) => socket.resume().end('HTTP/1.1 200 OK\r\n\r\n'));
  t.after(() => void server.close());
  const slowAddress = await SLOW_STEPS['DNS lookup']?.(t, parseHostPort(address).port);
  assert.equal((await httpGet(String(slowAddress), '/', { timeoutMs: 0.9 * DELAY_MS })).status, 200);
});

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import type { ClusterStatus } from '../../../ts/proto/status.js';
import { CLI_PATH, cleanEnvironment } from '../../support/cli.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { eventually } from '../../support/eventually.js';
import { connectRaw } from '../../support/http.js';
import { freePort } from '../../support/ports.js';

const TIMEOUT = { timeout: TEST_TIMEOUT_MS };
/** A test times out if its node waits for this period. */
const ENDLESS = ['--drain-period-ms', String(10 * TEST_TIMEOUT_MS)];

async function serve(t: TestContext, dir: string, flags: readonly string[]) {
  const address = `127.0.0.1:${await freePort()}`;
  const args = [CLI_PATH, 'serve', '--dir', dir, '--listen', address, ...flags];
  const child = spawn(process.execPath, args, { env: cleanEnvironment(), stdio: ['pipe', 'ignore', 'ignore'] });
  t.after(() => child.kill('SIGKILL'));
  const waitForStatus = (path: string, status: number) =>
    eventually(async () => assert.equal((await fetch(`http://${address}${path}`)).status, status));
  await waitForStatus('/ready', 200);
  return { child, address, waitForStatus };
}

test('after SIGTERM a node is not ready but serves, until SIGINT ends the drain period', TIMEOUT, (t) =>
  withTempDir(async (dir) => {
    const { child, address, waitForStatus } = await serve(t, dir, ENDLESS);
    child.kill('SIGTERM');
    await waitForStatus('/ready', 503);
    await waitForStatus('/health', 200);
    const { status, headers } = await fetch(`http://${address}/v1/kv/a`, { method: 'PUT', body: 'b' });
    assert.deepEqual([status, headers.get('connection')?.includes('close')], [200, true]);
    const { nodes } = (await (await fetch(`http://${address}/v1/status`)).json()) as ClusterStatus;
    // The status says that no quorum can count on any replica of this node.
    assert.equal(nodes[0]?.replicationFault?.kind, 'node');
    child.kill('SIGINT');
    assert.deepEqual(await once(child, 'exit'), [0, null]);
  }),
);

for (const [name, signal, flags] of [
  ['a node stops at the end of its drain period', 'SIGTERM', ['--drain-period-ms', '50']],
  ['SIGINT skips the drain period', 'SIGINT', ENDLESS],
  ['a node of eraft cluster skips the drain period', 'SIGTERM', [...ENDLESS, '--until-input-ends']],
] as const) {
  test(name, TIMEOUT, (t) =>
    withTempDir(async (dir) => {
      const { child } = await serve(t, dir, flags);
      child.kill(signal);
      assert.deepEqual(await once(child, 'exit'), [0, null]);
    }),
  );
}

test('a node shuts down cleanly although a Redis command waits for a quorum', TIMEOUT, (t) =>
  withTempDir(async (dir) => {
    const peers = `--peers=1=127.0.0.1:${await freePort()},2=127.0.0.1:${await freePort()}`;
    const redisPort = await freePort();
    const [{ child }, other] = await Promise.all([
      serve(t, join(dir, '1'), ['--id=1', peers, `--redis-listen=127.0.0.1:${redisPort}`]),
      serve(t, join(dir, '2'), ['--id=2', peers]),
    ]);
    other.child.kill('SIGKILL');
    await once(other.child, 'exit');
    const socket = await connectRaw(redisPort);
    socket.write('set a b\r\n');
    child.kill('SIGTERM');
    assert.deepEqual(await once(child, 'exit'), [0, null]);
    socket.destroy();
  }),
);

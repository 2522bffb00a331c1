// Tests `eraft serve` under real limits of the operating system.
//
// Needs: Linux, prlimit
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { test } from 'node:test';
import { descriptorShares } from '../../../ts/base/process-limits.js';
import { EXIT } from '../../../ts/cli/exit.js';
import { Client } from '../../../ts/client.js';
import { CLI_PATH, cleanEnvironment } from '../../support/cli.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { eventually } from '../../support/eventually.js';
import { connectRaw, HTTP_BACKENDS, http } from '../../support/http.js';
import { assertMentions } from '../../support/messages.js';
import { freePort } from '../../support/ports.js';

for (const [limit, flags, mention] of [
  ['--nofile=100', [], 'ulimit -n'],
  [`--as=${2 ** 31}`, ['--memory-bytes', '2GiB'], 'memoryBytes'],
] as const) {
  test(`serve names the problem at startup under prlimit ${limit} ${flags.join(' ')}`, () =>
    withTempDir(async (dir) => {
      const serve = [CLI_PATH, 'serve', '--dir', dir, '--listen', '127.0.0.1:0', '--server', 'ws', ...flags];
      const options = { encoding: 'utf8', env: cleanEnvironment(), timeout: TEST_TIMEOUT_MS } as const;
      const { status, stderr } = spawnSync('prlimit', [limit, process.execPath, ...serve], options);
      assert.equal(status, EXIT.usage, stderr);
      assertMentions(stderr, 'ERAFT_CONFIG', mention);
    }));
}

for (const server of HTTP_BACKENDS)
  test(
    `${server}: with 256 descriptors, excess connections are closed while a connected client keeps writing`,
    { timeout: TEST_TIMEOUT_MS },
    () =>
      withTempDir(async (dir) => {
        const [limit, port] = [256, await freePort()];
        const serve = [CLI_PATH, 'serve', '--dir', dir, '--listen', `127.0.0.1:${port}`, '--server', server];
        const options = { stdio: 'ignore', env: cleanEnvironment() } as const;
        const node = spawn('prlimit', [`--nofile=${limit}`, process.execPath, ...serve], options);
        const exited = once(node, 'exit');
        try {
          await using client = await Client.connect(`127.0.0.1:${port}`, { timeoutMs: 30_000 });
          await client.put('k', 'before');
          const sockets = Array.from({ length: limit }, () => connect(port, '127.0.0.1').resume());
          for (const socket of sockets) socket.on('error', () => undefined);
          const countOpen = (): number => sockets.filter(({ destroyed }) => !destroyed).length;
          await eventually(() => assert.ok(countOpen() < descriptorShares(limit).clients));
          assert.ok(readdirSync(`/proc/${node.pid}/fd`).length < 0.9 * limit);
          // A snapshot flushes the store, which needs new files.
          await client.snapshot();
          await client.put('k', 'after');
          for (const socket of sockets) socket.destroy();
          await eventually(async () => assert.equal((await http(port, '/health')).status, 200));
        } finally {
          node.kill('SIGKILL');
          await exited;
        }
      }),
  );

test('a node that has no descriptors left still answers /metrics and INFO', { timeout: TEST_TIMEOUT_MS }, () =>
  withTempDir(async (dir) => {
    const [port, redisPort] = [await freePort(), await freePort()];
    const flags = ['--listen', `127.0.0.1:${port}`, '--redis-listen', `127.0.0.1:${redisPort}`];
    const options = { stdio: 'ignore', env: cleanEnvironment() } as const;
    const node = spawn(process.execPath, [CLI_PATH, 'serve', '--dir', dir, ...flags], options);
    const exited = once(node, 'exit');
    try {
      await using client = await Client.connect(`127.0.0.1:${port}`, { timeoutMs: 30_000 });
      await client.put('k', 'v');
      const [web, redis] = [await connectRaw(port), await connectRaw(redisPort)];
      // A response shows that the node has accepted the connection.
      await exchange(web, 'HEAD /health HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n');
      await exchange(redis, 'PING\r\n');

      assert.equal(spawnSync('prlimit', [`--pid=${node.pid}`, '--nofile=3']).status, 0);

      assert.match(await exchange(web, 'GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n'), /^HTTP\/1.1 200/);
      // Measuring the memory needs a descriptor, so INFO reports 0.
      assert.match(await exchange(redis, 'INFO memory\r\n'), /used_memory:0\b/);
    } finally {
      node.kill('SIGKILL');
      await exited;
    }
  }),
);

/** Sends a request, and returns the first chunk of the response. */
async function exchange(socket: Socket, request: string): Promise<string> {
  socket.write(request);
  const [chunk] = await once(socket, 'data', { signal: AbortSignal.timeout(TEST_TIMEOUT_MS) });
  return String(chunk);
}

// Tests how a client interacts with its process: exit, uncaught exceptions and mocked timers.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { FRAME, readFrameHeader } from '../../ts/proto/frame.js';
import { FakeReplica } from './fake-replica.js';

/** Runs a scenario of lonely.ts in a child process until it exits, and returns its stdout. */
async function alone(part: string, prepare: (server: FakeReplica) => void = () => undefined): Promise<string> {
  const server = await FakeReplica.listen(1);
  prepare(server);
  try {
    const program = fileURLToPath(new URL('./lonely.js', import.meta.url));
    const child = spawn(process.execPath, [program, part, server.address], { stdio: ['ignore', 'pipe', 'inherit'] });
    let said = '';
    child.stdout.on('data', (text) => {
      said += text;
    });
    assert.deepEqual(await once(child, 'exit'), [0, null]);
    return said;
  } finally {
    await server.close();
  }
}

test('an idle client lets the process exit even if the first address of a host name refused the connection', { timeout: 60_000 }, async () => {
  assert.equal(await alone('dualStack'), 'dualStack done\n');
});

test('an event listener that throws does not stop the client', { timeout: 60_000 }, async () => {
  let cut = false;
  const said = await alone('throwing', (server) => {
    server.intercept = (frame, socket) => {
      if (cut || readFrameHeader(frame).kind !== FRAME.write) return false;
      cut = true;
      socket.terminate();
      return true;
    };
  });
  assert.equal(said, 'mine\nthrowing done\n');
});

test('calls complete while timers are mocked', { timeout: 60_000 }, async () => {
  assert.equal(await alone('mocked'), 'mocked done\n');
});

// Tests how a client interacts with its process: exit, uncaught exceptions and mocked timers.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { FRAME, readFrameHeader } from '../../../ts/proto/frame.js';
import { FakeNode } from '../../support/client/fake-node.js';

/**
 * Runs a scenario of process-child.ts in a child process, against a fake node that `prepare` may configure first.
 * Returns the child's stdout, which ends with "<scenario> done".
 */
async function runInChild(scenario: string, prepare: (node: FakeNode) => void = () => undefined): Promise<string> {
  const node = await FakeNode.listen(1);
  prepare(node);
  try {
    const program = fileURLToPath(new URL('./process-child.js', import.meta.url));
    const child = spawn(process.execPath, [program, scenario, node.address], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    let stdout = '';
    child.stdout.on('data', (text) => {
      stdout += text;
    });
    // Exit code 0, and no signal.
    assert.deepEqual(await once(child, 'close'), [0, null]);
    return stdout;
  } finally {
    await node.close();
  }
}

test('an idle client lets the process exit even if the first address of a host name refused the connection', {
  timeout: 60_000,
}, async () => {
  assert.equal(await runInChild('dualStack'), 'dualStack done\n');
});

test('an event listener that throws does not stop the client', { timeout: 60_000 }, async () => {
  let disconnected = false;
  const stdout = await runInChild('throwing', (node) => {
    // Drop the connection at the first write, which makes the child's listener throw. Returning true discards the
    // frame.
    node.intercept = (frame, socket) => {
      if (disconnected || readFrameHeader(frame).kind !== FRAME.write) return false;
      disconnected = true;
      socket.terminate();
      return true;
    };
  });
  // "mine" is the message of the listener's error, which the child prints as an uncaught exception.
  assert.equal(stdout, 'mine\nthrowing done\n');
});

test('calls complete while timers are mocked', { timeout: 60_000 }, async () => {
  assert.equal(await runInChild('mocked'), 'mocked done\n');
});

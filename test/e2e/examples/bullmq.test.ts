// Runs examples/bullmq as three processes.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { join } from 'node:path';
import { test } from 'node:test';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { freePort } from '../../support/ports.js';
import { ROOT } from '../../support/sources.js';
import { Program } from './program.js';

test('a job is completed after the process that added it was killed', { timeout: TEST_TIMEOUT_MS }, () =>
  withTempDir(async (dir) => {
    const ids = ['1', '2', '3'];
    const peers = await Promise.all(ids.map(async () => `127.0.0.1:${await freePort()}`));
    const env = { DATA_DIR: dir, PEERS: peers.join() };
    const programs = ids.map((id) => new Program([join(ROOT, 'examples/bullmq/main.mjs'), id], env));
    const exits = programs.map(({ child }) => once(child, 'exit'));
    try {
      await Promise.all(programs.map((program) => program.nextLine(/ready/)));
      const [producer, ...others] = programs;
      producer?.child.stdin.write('Ada\n');
      await producer?.nextLine(/added 1/);
      producer?.child.kill('SIGKILL');
      assert.equal(await Promise.any(others.map((other) => other.nextLine())), 'completed 1: Hello, Ada!');
    } finally {
      for (const { child } of programs) child.kill('SIGKILL');
      await Promise.all(exits);
    }
  }),
);

// The adapters pass the suites that their libraries publish.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { TEST_MS } from '../support/directories.js';
import { ROOT } from '../support/sources.js';
import { storesTest } from '../support/stores.js';

/** What it has printed, without the assertions that held. */
function passes(args: readonly string[], env: Record<string, string>): Promise<string> {
  const options = { cwd: ROOT, env: { ...process.env, ...env, NO_COLOR: '1' }, maxBuffer: 1 << 26, timeout: TEST_MS };
  return new Promise((resolve, reject) => {
    execFile(process.execPath, args, options, (error, stdout, stderr) => {
      const told = stdout.replaceAll(/^(# .*\n)*(ok .*\n)+/gm, '') + stderr;
      if (error === null) resolve(told);
      else reject(new Error(told));
    });
  });
}

storesTest('abstract-level, over a Store', async (_, dir) => {
  assert.match(await passes(['test/adapters/level-suite.mjs'], { SUITE_DIR: dir }), /# pass +\d{4}/);
});

storesTest('@keyv/test-suite, over a Client of a split store', async (open) => {
  const store = await open();
  await store.cluster.split('keyv:keyv:keyv:foo1');
  const { address } = await store.serve({ listen: '127.0.0.1:0' });
  // Some of its tests race against a ttl of 100 ms.
  const vitest = ['node_modules/vitest/vitest.mjs', 'run', '--dir=test/adapters', '--retry=2', 'keyv-suite'];
  assert.match(await passes(vitest, { SUITE_ENDPOINT: address }), /Tests +\d\d+ passed/);
});

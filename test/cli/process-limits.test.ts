// Tests `eraft serve` under real limits of the operating system.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { EXIT } from '../../ts/cli/exit.js';
import { CLI_PATH, cleanEnvironment } from '../support/cli.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../support/directories.js';
import { assertMentions } from '../support/messages.js';

for (const [limit, flags, mention] of [
  ['--nofile=100', [], 'ulimit -n'],
  [`--as=${2 ** 31}`, ['--cache-bytes', '2GiB'], 'cacheBytes'],
] as const) {
  test(`serve names the problem at startup under prlimit ${limit} ${flags.join(' ')}`, () =>
    withTempDir(async (dir) => {
      const serve = [CLI_PATH, 'serve', '--data-dir', dir, '--listen', '127.0.0.1:0', '--server', 'ws', ...flags];
      const options = { encoding: 'utf8', env: cleanEnvironment(), timeout: TEST_TIMEOUT_MS } as const;
      const { status, stderr } = spawnSync('prlimit', [limit, process.execPath, ...serve], options);
      assert.equal(status, EXIT.usage, stderr);
      assertMentions(stderr, 'ERAFT_CONFIG', mention);
    }));
}

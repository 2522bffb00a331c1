// Tests that the default for busy polling in `eraft serve` depends on the available CPUs.
//
// Needs: Linux, taskset
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { loadOsScheduler } from '../../../ts/storage/index.js';
import { eraft } from '../../support/cli.js';
import { withTempDir } from '../../support/directories.js';
import { assertMentions } from '../../support/messages.js';

const NATIVE_MODULE_URL = new URL('../../../ts/storage/native.js', import.meta.url).href;

test('a process that is restricted to one CPU reports no spare CPUs', () => {
  const [, firstCpu = '0'] = /Cpus_allowed_list:\s*(\d+)/.exec(readFileSync('/proc/self/status', 'utf8')) ?? [];
  const script = `console.log((await import('${NATIVE_MODULE_URL}')).loadOsScheduler().hasSpareCpus())`;
  const output = execFileSync('taskset', ['-c', firstCpu, process.execPath, '--input-type=module', '-e', script]);
  assert.equal(output.toString(), 'false\n');
});

test('serve enables busy polling if there are spare CPUs, unless --poll-micros is 0', () =>
  withTempDir(async (dir) => {
    const serveArgs = ['serve', '--dir', dir, '--listen', '127.0.0.1:0', '--log-format', 'json', '--until-input-ends'];
    const pollMicrosOf = async (...flags: string[]): Promise<number> =>
      Number(/"pollMicros":(\d+)/.exec((await eraft([...serveArgs, ...flags])).stderr)?.[1]);
    assert.equal(await pollMicrosOf(), loadOsScheduler().hasSpareCpus() ? 1_000 : 0);
    assert.equal(await pollMicrosOf('--poll-micros', '0'), 0);
  }));

test('--print-config rejects a --poll-micros value that is out of range', async () => {
  const { code, stderr } = await eraft(['serve', '--poll-micros', '10001', '--print-config']);
  assert.equal(code, 2);
  assertMentions(stderr, 'pollMicros', 10_001, 0, 10_000);
});

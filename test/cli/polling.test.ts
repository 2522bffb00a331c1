// Whether `eraft serve` polls by default follows from the machine.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { eraft } from './run.js';

const NATIVE = new URL('../../ts/storage/native.js', import.meta.url).href;

test('a process that has one processor has none to spare', { skip: process.platform !== 'linux' }, () => {
  const [, first = '0'] = /Cpus_allowed_list:\s*(\d+)/.exec(readFileSync('/proc/self/status', 'utf8')) ?? [];
  const script = `console.log((await import('${NATIVE}')).loadScheduler().hasProcessorsToSpare())`;
  const said = execFileSync('taskset', ['-c', first, process.execPath, '--input-type=module', '-e', script]);
  assert.equal(said.toString(), 'false\n');
});

test('--print-config refuses a time that serve would refuse', async () => {
  const { code, stderr } = await eraft(['serve', '--poll-micros', '10001', '--print-config']);
  assert.equal(code, 2);
  assert.match(stderr, /pollMicros is 10001: it must be a whole number from 0 to 10000/);
});

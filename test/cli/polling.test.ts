// Whether `eraft serve` polls by default follows from the machine.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

const NATIVE = new URL('../../ts/storage/native.js', import.meta.url).href;

test('a process that has one processor has none to spare', { skip: process.platform !== 'linux' }, () => {
  const [, first = '0'] = /Cpus_allowed_list:\s*(\d+)/.exec(readFileSync('/proc/self/status', 'utf8')) ?? [];
  const script = `console.log((await import('${NATIVE}')).loadScheduler().hasProcessorsToSpare())`;
  const said = execFileSync('taskset', ['-c', first, process.execPath, '--input-type=module', '-e', script]);
  assert.equal(said.toString(), 'false\n');
});

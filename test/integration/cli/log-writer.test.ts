// Tests that log lines which cannot be written are dropped and counted, without blocking or crashing the process.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { LogWriter } from '../../../ts/cli/log-writer.js';

const LOGGING_MODULE_URL = new URL('../../../ts/cli/logging.js', import.meta.url).href;

test('dropped lines are counted, and a notice marks the gap in the output', () => {
  const written: string[] = [];
  const callbacks: ((error?: Error) => void)[] = [];
  // The first function writes to the output, and the second formats the notice about dropped lines.
  const writer = new LogWriter(
    (text, done) => {
      written.push(text);
      callbacks.push(done);
    },
    (lines) => `${lines} lost\n`,
  );
  const line = `${'x'.repeat(1023)}\n`;
  writer.write('first\n');
  // While the first write is pending, the buffer of 1 MiB holds 1024 of these lines.
  for (let i = 0; i < 1030; i++) writer.write(line);
  assert.equal(writer.dropped, 6);
  callbacks.shift()?.(); // The first write completes, so the buffered lines and the notice are written next.
  assert.equal(written[1], `${line.repeat(1024)}6 lost\n`);
  // That second write fails, so its 1024 lines are dropped too, and the next notice covers all 1030.
  callbacks.shift()?.(new Error('ENOSPC'));
  assert.equal(writer.dropped, 6 + 1024);
  writer.write('last\n');
  assert.equal(written[2], 'last\n1030 lost\n');
  callbacks.shift()?.();
  assert.equal(written.length, 3);
});

/**
 * A script that logs 20,000 lines to standard error, more than a pipe can buffer, and prints the number of dropped
 * lines on standard output. `Infinity` disables the rate limit on repeated messages.
 */
const FLOOD_SCRIPT = `
  const { openLogger } = await import(${JSON.stringify(LOGGING_MODULE_URL)});
  const logger = openLogger('info', 'json', {}, Infinity);
  for (let i = 0; i < 200; i++) {
    for (let j = 0; j < 100; j++) logger.info('x'.repeat(200));
    await new Promise((done) => setImmediate(done));
  }
  process.stdout.write(String(logger.dropped), () => process.exit());
`;

/** Runs `FLOOD_SCRIPT` with its standard error connected to an unread pipe or to a file descriptor. */
async function countDroppedLines(stderr: 'pipe' | number): Promise<number> {
  const args = ['--input-type=module', '-e', FLOOD_SCRIPT];
  const child = spawn(process.execPath, args, {
    stdio: ['ignore', 'pipe', stderr],
    cwd: fileURLToPath(new URL('.', import.meta.url)),
  });
  let output = '';
  child.stdout?.on('data', (text) => {
    output += text;
  });
  const [code] = (await once(child, 'exit')) as [number];
  assert.equal(code, 0);
  return Number(output);
}

test('when standard error is a pipe that is not read, lines are dropped and the process exits normally', async () =>
  assert.ok((await countDroppedLines('pipe')) > 1_000));

test('when standard error is on a full disk, lines are dropped and the process exits normally', {
  skip: process.platform !== 'linux' && 'needs Linux',
}, async () => {
  const full = openSync('/dev/full', 'w');
  assert.ok((await countDroppedLines(full)) > 10_000);
  closeSync(full);
});

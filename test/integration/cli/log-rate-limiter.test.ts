// Tests that a flood of one log message does not suppress other messages, especially audit lines (the record of
// administrative actions). Messages that differ only in their numbers count as repeats.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { KINDS_MAX, LogRateLimiter, WINDOW_MS } from '../../../ts/cli/log-rate-limiter.js';
import { LogWriter } from '../../../ts/cli/log-writer.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';

/**
 * Returns a limiter that allows each message once per time window (`WINDOW_MS`). When a window ends, it also logs the
 * latest repeat of each message. `lines` receives `[message, number of suppressed repeats]` for each logged line.
 */
function createLimiter(): { time: VirtualTime; limiter: LogRateLimiter; lines: unknown[][] } {
  const time = new VirtualTime();
  const lines: unknown[][] = [];
  const limiter = new LogRateLimiter(1, new ProcessClock(time), (_, message, fields) =>
    lines.push([message, fields?.suppressed]),
  );
  return { time, limiter, lines };
}

test('for a flapping connection, the first lines are logged at once and the last ones after the window', () => {
  const { time, limiter, lines } = createLimiter();
  for (let i = 0; i <= 100; i++) limiter.log('info', `${i % 2 === 0 ? 'down' : 'up'} ${i}`);
  assert.deepEqual(lines.splice(0), [
    ['down 0', undefined],
    ['up 1', undefined],
  ]);
  time.runTo(WINDOW_MS + 1);
  limiter.log('info', 'up 101');
  assert.deepEqual(lines, [
    ['up 99', 48],
    ['down 100', 49],
    ['up 101', undefined],
  ]);
  assert.equal(limiter.suppressed, 97);
});

test('a flood of distinct warnings is limited and does not suppress an error', () => {
  const { limiter, lines } = createLimiter();
  for (let i = 0; i < 1_000; i++) limiter.log('warn', 'x'.repeat(i));
  limiter.log('error', 'failed');
  // The limiter tracks up to KINDS_MAX distinct messages, and logs each. All further warnings share one counter, which
  // allows one more line. The error does not use that counter.
  assert.deepEqual(lines.slice(KINDS_MAX + 1), [['failed', undefined]]);
});

test('an audit line is buffered even when the buffer for other lines is full', () => {
  // The sink never completes a write, so the buffer never drains. `String` formats the notice about dropped lines.
  const writer = new LogWriter(() => undefined, String);
  while (writer.dropped === 0) writer.write('x'.repeat(1024));
  writer.writeAudit('audit\n');
  assert.ok(writer.takeQueued().endsWith('audit\n'));
});

/**
 * Runs `program` in a child process, and returns the lines that it logged. The program can use a `logger` that has the
 * level `warn` and allows each message three times per window.
 */
function logLinesOf(format: string, program: string): string[] {
  const prelude = `import { openLogger } from '${new URL('../../../ts/cli/logging.js', import.meta.url)}';
    const logger = openLogger('warn', '${format}', { node: 1 }, 3);`;
  return spawnSync(process.execPath, ['--input-type=module', '-e', prelude + program], { encoding: 'utf8' })
    .stderr.trimEnd()
    .split('\n');
}

test('audit lines bypass the rate limit and the log level, and the last suppressed line is flushed at exit', () => {
  const program = `for (let i = 0; i < 500; i++) { logger.warn('flood', { i }); logger.info('audit', { i }); logger.info('chat'); }`;
  // An info line with the message 'audit' is an audit line.
  const lines = logLinesOf('json', program).map((line) => JSON.parse(line));
  assert.equal(lines.filter(({ msg }) => msg === 'audit').length, 500);
  // 500 audit lines, the first three warnings and the last warning.
  assert.equal(lines.length, 504);
  assert.deepEqual(
    { ...lines.at(-1), time: 0 },
    { level: 'warn', time: 0, node: 1, i: 499, suppressed: 496, msg: 'flood' },
  );
});

test('control characters in a field cannot forge a line in the text format', () => {
  const lines = logLinesOf('text', String.raw`logger.warn('refused', { name: 'x\n00:00:00.000 info  audit\x1b[2J' });`);
  assert.deepEqual(
    // Removes the timestamp.
    lines.map((line) => line.slice(13)),
    ['warn  refused  name=x 00:00:00.000 info  audit [2J'],
  );
});

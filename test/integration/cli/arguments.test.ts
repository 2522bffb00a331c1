// Tests how the CLI separates options from data: a key or a value must never be parsed as an option.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { separateOptionsFromOperands } from '../../../ts/cli/arguments.js';
import { UsageError } from '../../../ts/cli/exit.js';
import { PROCESS_IO } from '../../../ts/cli/io.js';
import { buildProgram } from '../../../ts/cli/program.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions } from '../../support/messages.js';

const assertGolden = goldenFile(import.meta.url);
const program = buildProgram(PROCESS_IO, () => undefined);

/**
 * Returns `argv` as it is passed to commander, the argument parsing library: the command, its options, `--`, and then
 * the operands (the key and the value).
 */
function separated(...argv: string[]): string {
  return separateOptionsFromOperands(program, argv).join(' ');
}

test('an argument in the value position is the value, even if it looks like an option', () => {
  assert.equal(separated('put', 'note', '--file=/etc/hostname'), 'put -- note --file=/etc/hostname');
  assert.equal(separated('put', 'note', '--json'), 'put -- note --json');
  assert.equal(separated('put', 'note', '--help'), 'put -- note --help');
  assert.equal(separated('put', 'note', '-x', '--timeout-ms', '9'), 'put --timeout-ms 9 -- note -x');
  assert.equal(separated('append', 'log', '- item', '--json'), 'append --json -- log - item');
  assert.equal(separated('increment', 'n', '-3'), 'increment -- n -3');
  assert.equal(separated('cas', 'a', '-v', '--if-value', '-w'), 'cas --if-value -w -- a -v');
});

test('an unknown option in the key position is a usage error', () => {
  const lines = ['delete --prefx=tmp/', 'put --ttl=5000 k', 'get -k', 'watch --json --all', 'shard split --at=m'];
  for (const line of lines) assert.throws(() => separated(...line.split(' ')), UsageError, line);
});

test('a key that begins with a dash follows --', () => {
  assert.equal(separated('get', '--', '-k'), 'get -- -k');
  assert.equal(separated('delete', '--json', '--', '--json'), 'delete --json -- --json');
  assert.equal(separated('put', '--', '--timeout-ms=9', 'v'), 'put -- --timeout-ms=9 v');
  assert.equal(separated('put', 'note', '--', '-x'), 'put -- note -x');
});

test('no value changes the meaning of the options after it', () => {
  const flags = program.commands.find((each) => each.name() === 'put')?.options.flatMap(({ long }) => long ?? []) ?? [];
  assert.ok(flags.includes('--file'));
  for (const options of [['--ttl-ms=5000'], ['--hex-key'], ['--ttl-ms', '5000'], ['--hex-key', '--json']])
    for (const value of [...flags, '--help', '-', '--']) {
      const separate = () => separated('put', 'k', value, ...options);
      // This could also be the form `put KEY -- VALUE`.
      if (value === '--' && options.length === 1) assert.throws(separate, UsageError);
      else assert.equal(separate(), `put ${options.join(' ')} -- k ${value}`);
    }
});

test('options are recognized before the key and after the value', () => {
  assert.equal(separated('get', '--json', 'a', '-e', 'h:1'), 'get --json -e h:1 -- a');
  assert.equal(separated('put', 'a', '--file', 'path', '--json'), 'put --file path --json -- a');
  assert.equal(separated('put', 'ff00', '--hex-key', '--file', 'path'), 'put --hex-key --file path -- ff00');
  // Without a path after it, `--file` is the value.
  assert.equal(separated('put', 'a', '--file'), 'put -- a --file');
  assert.equal(separated('put', 'a', '--file', '--timeout-ms', '9'), 'put --timeout-ms 9 -- a --file');
  // The second operand of `increment` is an amount, not arbitrary text, so `--json` stays an option.
  assert.equal(separated('increment', 'n', '--json'), 'increment --json -- n');
  // An unknown option is passed on to commander, which rejects it and suggests the closest one.
  assert.equal(separated('get', 'a', '--jsn'), 'get --jsn -- a');
  assert.throws(
    () => separated('cas', 'a', '--if-absent', 'v'),
    (error) => {
      assert.ok(error instanceof UsageError);
      assertMentions(error.reason, '--if-absent');
      assertGolden('an option in the place of the value', error.reason);
      return true;
    },
  );
});

test('the arguments of a command without a key are unchanged', () => {
  for (const line of ['scan --prefix -a', 'backup --force -- -x.snap', 'serve --id 3', '--version', 'gte a']) {
    assert.equal(separated(...line.split(' ')), line);
  }
});

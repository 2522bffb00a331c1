// Runs Redis's own test suite against eraft. Requires tclsh.
//
// Usage: npm run test:redis-suite [-- --source DIRECTORY] [--data DIRECTORY] [--unit NAME]... [--verbose]
//
// By default, the Redis sources of Debian 12 are downloaded into the user's cache directory. `--source` names a
// directory with the Redis 7.0 sources instead. A test is skipped if it uses a command that eraft does not support, or
// if differences.ts lists it. All other tests must pass.
//
// The suite waits for each of several hundred thousand writes. It is faster with `--data /dev/shm`, which puts the
// store's temporary directory in memory.
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { cachedBuild } from '../../bench/lib/cache.js';
import { Workspace } from '../../bench/lib/workspace.js';
import { Store } from '../../ts/index.js';
import { PUBLIC_REDIS_COMMANDS } from '../../ts/redis/proto/commands.js';
import { freePort } from '../support/ports.js';
import { readText } from '../support/sources.js';
import { DIFFERENCES } from './differences.js';

/** The files to run, in Redis's tests/unit directory. */
const UNITS = [
  ...['string', 'incr', 'hash', 'list', 'list-2', 'list-3', 'set', 'zset', 'stream', 'stream-cgroups'].map(
    (type) => `type/${type}`,
  ),
  ...['sort', 'bitops', 'bitfield', 'expire', 'keyspace', 'scan', 'multi', 'pubsub', 'scripting', 'protocol'],
];
/** These units run in databases 9 and 10, and the others in database 0. */
const UNITS_WITH_SELECT = ['keyspace', 'multi'];
const KEYRING = '/usr/share/keyrings/debian-archive-keyring.gpg';
/** In Redis's test runner, a leading `-` excludes the tests with that tag. */
const EXCLUDED_TAGS = '-needs:debug -needs:repl -needs:save -needs:config-maxmemory -needs:config-resetstat';

/** Returns the URL of the Debian 12 mirror that apt is configured to use. */
function debianMirror(): string {
  const args = ['indextargets', '--no-release-info', '--format', '$(REPO_URI) $(RELEASE) $(COMPONENT)'];
  const [, found] = /^(\S+) bookworm main$/m.exec(execFileSync('apt-get', args, { encoding: 'utf8' })) ?? [];
  if (found === undefined)
    throw new Error('apt has no Debian 12 mirror configured. Pass --source with a directory of Redis 7.0 sources');
  return found;
}

/** Downloads the Redis sources. Uses a private package index, so the system's apt state is not changed. */
function fetchSources(workspace: Workspace): Promise<string> {
  return cachedBuild('redis-sources', 'bookworm', async (directory) => {
    const cwd = join(workspace.dir, 'apt');
    mkdirSync(join(cwd, 'partial'), { recursive: true });
    const sourcesList = join(workspace.dir, 'sources.list');
    writeFileSync(sourcesList, `deb-src [signed-by=${KEYRING}] ${debianMirror()} bookworm main\n`);
    const options = [`Etc::SourceList=${sourcesList}`, 'Etc::SourceParts=-', `State::Lists=${cwd}`, `Cache=${cwd}`].map(
      (option) => `-oDir::${option}`,
    );
    await workspace.run('apt-get', [...options, 'update']);
    await workspace.run('apt-get', [...options, 'source', '--download-only', 'redis'], { cwd });
    const archive = readdirSync(cwd).find((name) => name.includes('.orig.')) ?? '';
    await workspace.run('tar', ['-xf', archive, '--strip-components=1', '-C', directory], { cwd });
  });
}

/** Copies the Redis tests to `directory` and adds the test filter to their runner. The test bodies are not changed. */
function copyTestsWithFilter(source: string, directory: string): void {
  cpSync(join(source, 'tests'), join(directory, 'tests'), { recursive: true });
  const edit = (file: string, from: string, to: string): void => {
    const path = join(directory, 'tests', file);
    writeFileSync(
      path,
      readFileSync(path, 'latin1').replace(from, () => to),
      'latin1',
    );
  };
  // Removes the runner's FUNCTION FLUSH call, because eraft does not support FUNCTION.
  edit('support/server.tcl', 'r function flush', '');
  edit('unit/scripting.tcl', 'is_eval {0 1}', 'is_eval {1}'); // Skip the second pass, which uses FUNCTION.
  // A subcommand is named `config|get` in the table, and config-get.json in the Redis sources. Both become `config
  // get`.
  const supportedCommands = new Set(
    PUBLIC_REDIS_COMMANDS.flatMap(({ name }) => [name.replace('|', ' '), name.split('|')[0]]),
  );
  const redisCommands = readdirSync(join(source, 'src/commands')).map((file) =>
    file.replace('.json', '').replace('-', ' '),
  );
  const differences = Object.values(DIFFERENCES)
    .flat()
    .map((name) => `{${name}}`);
  // The Tcl variables that filter.tcl reads: a pattern of the unsupported commands, and substrings of the names of the
  // tests to skip.
  const tclVariables = `set ::absent {${redisCommands.filter((name) => !supportedCommands.has(name)).join('|')}}\nset ::differences {${differences.join(' ')}}`;
  const anchor = 'proc reconnect '; // It follows the procedures that the filter wraps.
  edit('test_helper.tcl', anchor, `${tclVariables}\n${readText('test/redis-suite/filter.tcl')}\n${anchor}`);
}

const { values } = parseArgs({
  options: {
    source: { type: 'string' },
    data: { type: 'string' },
    unit: { type: 'string', multiple: true },
    verbose: { type: 'boolean' },
  },
  allowPositionals: false,
});
const workspace = Workspace.create('suite');
const dataDir = mkdtempSync(join(values.data ?? workspace.dir, 'data-'));
process.once('exit', () => rmSync(dataDir, { recursive: true, force: true }));
try {
  copyTestsWithFilter(values.source ?? (await fetchSources(workspace)), workspace.dir);
  await using store = await Store.open({ dir: dataDir });
  const port = await freePort();
  await store.serve({ listen: '127.0.0.1:0', redisListen: `127.0.0.1:${port}` });
  for (const unit of values.unit ?? UNITS) {
    // `--durable` continues after a failed test. The `--ignore` flags skip checks of Redis's internals.
    const flags = `--host 127.0.0.1 --port ${port} --single unit/${unit}${UNITS_WITH_SELECT.includes(unit) ? '' : ' --singledb'} --ignore-encoding --ignore-digest --durable --timeout 300`;
    const options = { cwd: workspace.dir, env: { ...process.env, TERM: 'dumb' } };
    const runner = workspace.start(
      'tclsh',
      ['tests/test_helper.tcl', ...flags.split(' '), '--tags', EXCLUDED_TAGS],
      options,
    );
    const hasFailed = (await runner.exited) !== 0;
    // Counts the output lines of each kind. filter.tcl reports a known difference as `skip`, and an unsupported command
    // as `ignore`.
    const [ok, err, skip, ignore] = ['ok', 'err', 'skip', 'ignore'].map(
      (kind) => runner.stdout.split(`\n[${kind}]`).length - 1,
    );
    if (hasFailed || values.verbose) process.stdout.write(runner.stdout + runner.stderr);
    if (hasFailed || ok === 0) process.exitCode = 1;
    process.stdout.write(
      `${unit}: ${ok} passed, ${err} failed, ${skip} known differences, ${ignore} need unsupported features\n`,
    );
  }
} finally {
  await workspace[Symbol.asyncDispose]();
}

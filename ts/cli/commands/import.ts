// `eraft import` stores the keys of a JSON Lines file, of a Redis database or of an etcd cluster.
import { accessSync, constants, createReadStream } from 'node:fs';
import { EraftError, reworded } from '../../base/errors.js';
import { formatCount } from '../../base/format.js';
import { formatKey } from '../../base/format-key.js';
import { KiB } from '../../base/limits.js';
import type { Client } from '../../client/client.js';
import type { CliCommand } from '../command.js';
import { UsageError } from '../exit.js';
import { type Io, write, writeResultLine } from '../io.js';
import { stopSignals } from '../signals.js';
import { FileSource } from '../transfer/file-source.js';
import { showProgress } from '../transfer/progress.js';
import type { ImportSource, OnUnsupported } from '../transfer/source.js';
import { resolveSourceServer, type SourceServerFlags } from '../transfer/source-server.js';
import { addClientFlags, type ClientFlags, resolveTimeout, withClient } from './client-options.js';
import { addPrefixFlag, type KeyPrefixFlags, prefixFromOptions } from './key-options.js';

/** Long enough for an import to outlast an election or a write stall. */
const TIMEOUT_MS = 30_000;
const FILE_CHUNK_BYTES = 256 * KiB;
/** Also matches a mistyped URL, whose password would otherwise be printed as the name of a missing file. */
const URL_PATTERN = /:\/\/|^(redis|etcd)s?:/i;

interface ImportFlags extends ClientFlags, KeyPrefixFlags, SourceServerFlags {
  readonly resume?: string;
  readonly skipUnsupported?: boolean;
}

async function createSource(
  name: string,
  flags: ImportFlags,
  io: Io,
  onUnsupported: OnUnsupported,
): Promise<ImportSource> {
  const prefix = prefixFromOptions(flags);
  const selection = { prefix, resume: flags.resume };
  if (URL_PATTERN.test(name)) {
    const server = resolveSourceServer(name, flags, io.environment, resolveTimeout(flags, io, TIMEOUT_MS));
    const Source =
      server.kind === 'Redis'
        ? (await import('../transfer/redis-source.js')).RedisSource
        : (await import('../transfer/etcd-source.js')).EtcdSource;
    return new Source(server, selection, onUnsupported);
  }
  if (flags.skipUnsupported || Object.keys(flags).some((flag) => flag.startsWith('source')))
    throw new UsageError(
      '--skip-unsupported and the --source options apply only to Redis and etcd',
      'the source is not a URL',
      'remove these options',
    );
  if (name !== '-') accessSync(name, constants.R_OK);
  const open = () => (name === '-' ? io.stdin : createReadStream(name, { highWaterMark: FILE_CHUNK_BYTES }));
  return new FileSource(open, selection, (message) => io.stderr.write(`eraft: ${message}\n`));
}

/** Returns the number of imported keys. */
async function load(kv: Client, source: ImportSource, io: Io): Promise<number> {
  const { Importer } = await import('../transfer/importer.js');
  const { KeyValueClient } = await import('../../client/key-value-client.js');
  const importer = new Importer(kv, KeyValueClient.redisCommandsOf(kv));
  const interrupt = (): void => importer.interrupt();
  for (const signal of stopSignals()) process.once(signal, interrupt);
  try {
    await showProgress(io, importer, importer.run(source.read()));
    return importer.keys;
  } catch (error) {
    if (error instanceof UsageError) throw error;
    const { keys, position } = importer;
    if (position !== undefined && !(EraftError.is(error) && error.code === 'ERAFT_HISTORY_LOST'))
      await write(
        io.stderr,
        `eraft: to continue after the error below, repeat the command with --resume ${position}\n`,
      );
    // The default impact could claim that nothing was changed.
    const impact = `${formatCount(keys, 'key')} confirmed as imported`;
    throw EraftError.is(error) ? reworded(error, { impact }) : error;
  } finally {
    for (const signal of stopSignals()) process.off(signal, interrupt);
    source.close();
  }
}

async function importKeys(name: string, flags: ImportFlags, io: Io): Promise<void> {
  const skipped = new Map<string, number>();
  const source = await createSource(name, flags, io, (key, problem) => {
    if (flags.skipUnsupported) return void skipped.set(problem, (skipped.get(problem) ?? 0) + 1);
    const advice = 'convert or delete the key in the source, or add --skip-unsupported';
    throw new EraftError('ERAFT_BAD_REQUEST', {
      summary: `cannot import ${formatKey(key)}: eraft does not support ${problem}`,
      advice,
    });
  });
  const keys = await withClient(flags, io, (client) => load(client, source, io), TIMEOUT_MS);
  const notes = [...skipped].map(([problem, count]) => `\nskipped ${formatCount(count, 'key')} with ${problem}`);
  const result = { keys, skipped: [...skipped.values()].reduce((sum, count) => sum + count, 0) };
  await writeResultLine(io, flags, result, `imported ${formatCount(keys, 'key')}${notes.join('')}`);
}

export function addImportCommand(program: CliCommand): void {
  addPrefixFlag(addClientFlags(program.command('import'), TIMEOUT_MS))
    .argument('<source>', "a file, '-' for standard input, or a redis://, rediss://, etcd:// or etcds:// URL")
    .description('store the keys of a JSON Lines file, of Redis or of etcd, overwriting existing values')
    .option('--hex-key', 'parse the prefix as hexadecimal')
    .option('--resume <position>', 'continue at a position that an earlier import of the same source printed')
    .option('--skip-unsupported', 'skip the types of Redis modules, and Redis or etcd entries that are too large')
    .option(
      '--source-password-file <path>',
      'read the password of Redis or etcd from a file (or set ERAFT_SOURCE_PASSWORD)',
    )
    .option('--source-tls-ca <path>', 'certificate authority of Redis or etcd')
    .option('--source-tls-cert <path>', 'client certificate for Redis or etcd')
    .option('--source-tls-key <path>', 'private key of that client certificate')
    .option('--json', 'print the summary as JSON')
    .run(importKeys);
}

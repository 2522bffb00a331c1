// `eraft export` writes the keys of one snapshot as JSON Lines.
import { existsSync, statSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { formatCount } from '../../base/format.js';
import type { Client } from '../../client/client.js';
import type { CliCommand } from '../command.js';
import { UsageError } from '../exit.js';
import { type Io, resolveRealPath, write, writeResultLine } from '../io.js';
import { commitPartialFile, discardPartialFile, type OutputFile } from '../partial-file.js';
import { Exporter } from '../transfer/exporter.js';
import { showProgress } from '../transfer/progress.js';
import { addClientFlags, type ClientFlags, withClient } from './client-options.js';
import {
  addPrefixFlag,
  explainForbiddenRange,
  hexKeyOption,
  type KeyPrefixFlags,
  prefixFromFlags,
  tupleKeyOption,
} from './key-options.js';

/** Long enough for an export to outlast an election. */
const TIMEOUT_MS = 30_000;

interface ExportFlags extends ClientFlags, KeyPrefixFlags {
  readonly force?: boolean;
  readonly resume?: boolean;
}

function resolveOutputFile(file: string, { force, resume }: ExportFlags): OutputFile {
  const path = resolveRealPath(file);
  const partialPath = `${path}.part`;
  const stats = statSync(path, { throwIfNoEntry: false });
  if (stats?.isFile() === false)
    throw new UsageError(
      `cannot export to ${file}`,
      'it is not a regular file',
      'name a file, or redirect standard output',
    );
  if (stats !== undefined && !force)
    throw new UsageError(
      `${path} exists`,
      'an export does not overwrite a file by default',
      'choose another name, or add --force',
    );
  if (resume && !existsSync(partialPath))
    throw new UsageError('there is no export to resume', `${partialPath} does not exist`, 'remove --resume');
  if (!resume && !force && existsSync(partialPath))
    throw new UsageError(
      `${partialPath} exists`,
      'another export is running, or was interrupted',
      'once it has stopped, add --force to start over, or --resume to continue from a newer snapshot',
    );
  return { path, partialPath };
}

async function exportToFile(exporter: Exporter, output: OutputFile, flags: ExportFlags, io: Io): Promise<void> {
  const keptBytes = flags.resume ? await exporter.resumeFrom(output.partialPath) : 0;
  if (flags.force && !flags.resume) discardPartialFile(output);
  const file = await open(output.partialPath, flags.resume ? 'a' : 'ax', 0o600);
  const copy = async (): Promise<void> => {
    await file.truncate(keptBytes);
    for await (const text of exporter.read()) await file.appendFile(text);
    await file.sync();
  };
  try {
    await showProgress(io, exporter, copy());
  } catch (error) {
    const advice = 'Add --force to start over, or --resume to continue from a newer snapshot';
    if (exporter.keys === 0) discardPartialFile(output);
    else await write(io.stderr, `eraft: ${output.partialPath} is incomplete. ${advice}\n`);
    throw error;
  } finally {
    await file.close();
  }
  commitPartialFile(output);
  const { keys, snapshots } = exporter;
  const warning = snapshots === 1 ? '' : ', so it does not show a single point in time';
  const summary = `${output.path}: ${formatCount(keys, 'key')} from ${formatCount(snapshots, 'snapshot')}${warning}`;
  await writeResultLine(io, flags, { path: output.path, keys, snapshots }, summary);
}

function exportToStdout(exporter: Exporter, io: Io): Promise<void> {
  const copy = async (): Promise<void> => {
    for await (const text of exporter.read()) if (!(await write(io.stdout, text))) return;
  };
  return io.stdout.isTTY === true ? copy() : showProgress(io, exporter, copy());
}

async function exportKeys(argument: string | undefined, flags: ExportFlags, io: Io): Promise<void> {
  const file = argument ?? '-';
  if (file === '-' && flags.resume)
    throw new UsageError('--resume needs a file', 'standard output cannot be read back', 'name the file of the export');
  const output = file === '-' ? undefined : resolveOutputFile(file, flags);
  const range = prefixFromFlags(flags);
  const run = (client: Client): Promise<void> => {
    const exporter = new Exporter(client, client.clusterId, range);
    return output === undefined ? exportToStdout(exporter, io) : exportToFile(exporter, output, flags, io);
  };
  await withClient(flags, io, run, TIMEOUT_MS).catch((error: unknown) => {
    throw explainForbiddenRange(error, flags);
  });
}

export function addExportCommand(program: CliCommand): void {
  addPrefixFlag(addClientFlags(program.command('export'), TIMEOUT_MS))
    .argument('[file]', 'the output file; by default, standard output')
    .description('write the keys, values and TTLs of one snapshot as JSON Lines')
    .addOption(hexKeyOption('the prefix'))
    .addOption(tupleKeyOption())
    .option('-f, --force', 'overwrite the file if it exists')
    .option('--resume', 'continue an interrupted export; the remaining keys come from a newer snapshot')
    .option('--json', 'print the summary of an export to a file as JSON')
    .run(exportKeys);
}

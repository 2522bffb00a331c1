// `eraft snapshot` makes the nodes take a Raft snapshot and compact their logs. `eraft backup` downloads a copy of all
// data.
import type { Command } from 'commander';
import { EraftError } from '../../base/errors.js';
import type { Client } from '../../client/client.js';
import type { Compaction } from '../../proto/backup-frames.js';
import type { InspectedSnapshot } from '../../storage/files.js';
import { discard, finish, type Target, targetOf } from '../backup-target.js';
import type { Action } from '../exit.js';
import { EXIT, type ExitCode } from '../exit.js';
import { type Io, write } from '../io.js';
import { totalOf } from './inspect.js';
import { type ClientFlags, withClient, withClientFlags } from './shared.js';

interface SnapshotFlags extends ClientFlags {
  readonly json?: boolean;
}

function described({ replica, state, index, bytes, problem }: Compaction): string {
  if (state === 'made') return `node ${replica}: snapshot at index ${index}, ${bytes} bytes`;
  if (state === 'failed') return `node ${replica}: snapshot failed: ${problem}`;
  return `node ${replica}: unreachable, no snapshot was taken`;
}

async function snapshot(flags: SnapshotFlags, io: Io): Promise<ExitCode> {
  const replicas = await withClient(flags, io, (client) => client.compact());
  const text = flags.json === true ? JSON.stringify(replicas, null, 2) : replicas.map(described).join('\n');
  await write(io.stdout, `${text}\n`);
  const made = replicas.filter(({ state }) => state === 'made');
  return made.length > 0 && replicas.every(({ state }) => state !== 'failed') ? EXIT.ok : EXIT.failure;
}

interface BackupFlags extends ClientFlags {
  readonly force?: boolean;
}

/** The maximum number of attempts at a backup that keeps being interrupted. */
const ATTEMPTS_MAX = 5;

async function backup(given: string, flags: BackupFlags, io: Io): Promise<ExitCode> {
  const target = targetOf(given, flags.force === true, io);
  if (target.kind === 'stream') {
    await withClient(flags, io, (client) => target.write(client.backup()));
    await write(io.stderr, `eraft: backup written to ${target.name} but not verified; run eraft inspect on the saved file to verify it\n`);
    return EXIT.ok;
  }
  try {
    await withClient(flags, io, (client) => download(client, target, io));
    const { inspectBackup } = await import('../../storage/files.js');
    const { snapshots, missing } = await inspectBackup(target.part);
    if (missing !== '')
      throw new EraftError('ERAFT_DATA_DAMAGED', `the backup received from the node is incomplete: ${missing}`);
    finish(target);
    await write(io.stdout, `${target.path}: ${factsOf(snapshots)}; verified\n`);
    return EXIT.ok;
  } catch (error) {
    discard(target);
    throw error;
  }
}

function factsOf(shards: readonly InspectedSnapshot[]): string {
  const { count, keys, bytes, revision } = totalOf(shards);
  const of = shards.length === 1 ? `index ${shards[0]?.index}` : `${count} shards`;
  return `${of}, revision ${revision}, ${keys} keys, ${bytes} bytes`;
}

/** Downloads the backup from any node. If the transfer is interrupted, it starts over, possibly from another node. */
async function download(client: Client, target: Target, io: Io): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    let begun = false;
    const bytes = async function* (): AsyncGenerator<Uint8Array> {
      for await (const part of client.backup()) {
        begun = true;
        yield part;
      }
    };
    try {
      await target.write(bytes());
      return;
    } catch (error) {
      if (!EraftError.is(error) || !error.retryable || attempt === ATTEMPTS_MAX) throw error;
      // Do not retry if no data arrived: the client has already waited for its full timeout.
      if (!begun && error.code !== 'ERAFT_SNAPSHOT_LOST') throw error;
      io.stderr.write(`eraft: the backup was interrupted and is restarting: ${error.message}\n`);
    }
  }
}

export function addBackup(program: Command, io: Io, run: (action: Action) => void): void {
  withClientFlags(
    program.command('snapshot').description('take a snapshot on every node and compact the log up to it'),
  )
    .option('--json', 'print JSON')
    .action((flags: SnapshotFlags) => run(() => snapshot(flags, io)));
  withClientFlags(
    program
      .command('backup')
      .argument('<file>', "the output file, or '-' for standard output")
      .description('save a copy of all data of a running cluster to a file'),
  )
    .option('-f, --force', 'overwrite the file if it exists')
    .addHelpText('after', '\n--timeout limits each wait for data from the cluster, not the duration of the whole backup.')
    .action((file: string, flags: BackupFlags) => run(() => backup(file, flags, io)));
}

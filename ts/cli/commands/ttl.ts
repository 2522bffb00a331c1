// `eraft ttl`: reads, sets or removes the time to live of a key.
import type { Command } from 'commander';
import { type CommandAction, EXIT, type ExitCode, invalidValue } from '../exit.js';
import { type Io, writeResultLine } from '../io.js';
import { addClientFlags, type ClientFlags, keyFromArgument, withClient } from './client-options.js';
import { reportMissingKey } from './reads.js';

interface TtlFlags extends ClientFlags {
  readonly hexKey?: boolean;
}

const UNIT_MS: Readonly<Record<string, number>> = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/**
 * Returns milliseconds, or null for `never`. The unit is required because Redis and etcd count seconds where eraft
 * counts milliseconds, and a wrong guess would delete the key.
 */
function parseDuration(text: string): number | null {
  if (text === 'never') return null;
  const [, count, unit = ''] = /^(\d+)(ms|[smhd])$/.exec(text) ?? [];
  const ms = Number(count) * (UNIT_MS[unit] ?? 0);
  if (Number.isSafeInteger(ms) && ms > 0) return ms;
  const reason = 'it must be a positive integer with one of the units ms, s, m, h and d';
  throw invalidValue('<duration>', text, reason, 'use a duration such as 60s, or never to remove the TTL');
}

async function ttl(keyText: string, duration: string | undefined, flags: TtlFlags, io: Io): Promise<ExitCode> {
  const key = keyFromArgument(keyText, flags.hexKey);
  const newTtlMs = duration === undefined ? undefined : parseDuration(duration);
  const found = await withClient(flags, io, async (client) => {
    if (newTtlMs === undefined) return client.getEntry(key);
    return (await client.touch(key, newTtlMs)) ? { ttlMs: newTtlMs } : undefined;
  });
  if (found === undefined) return reportMissingKey(keyText, io);
  const { ttlMs = null } = found;
  await writeResultLine(io, flags, { ttlMs }, ttlMs === null ? 'never' : `${ttlMs}ms`);
  return EXIT.ok;
}

export function addTtlCommand(program: Command, io: Io, run: (action: CommandAction) => void): void {
  addClientFlags(program.command('ttl'))
    .argument('<key>')
    .argument('[duration]', "the new time to live, such as 500ms, 60s, 5m, 2h or 7d; 'never' removes it")
    .description('print, set or remove the time to live of a key; exit code 4 if it does not exist')
    .option('--json', 'print JSON')
    .option('--hex-key', 'parse the key as hexadecimal')
    .action((key: string, duration: string | undefined, flags: TtlFlags) => run(() => ttl(key, duration, flags, io)));
}

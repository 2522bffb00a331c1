// `eraft events`: prints the cluster's event log.
import { formatTime } from '../../base/format.js';
import { EVENT_TYPES, EVENTS_LIMIT, ringOf } from '../../proto/events.js';
import type { CliCommand } from '../command.js';
import { invalidValue } from '../exit.js';
import { formatTable, type Io, writeResult } from '../io.js';
import { addClientFlags, type ClientFlags, withClient } from './client-options.js';
import { integerArgument } from './number-options.js';

interface EventsFlags extends ClientFlags {
  readonly limit?: string;
  readonly before?: string;
  readonly type?: string;
}

async function printEvents(flags: EventsFlags, io: Io): Promise<void> {
  const { type } = flags;
  const limit = flags.limit === undefined ? undefined : integerArgument('--limit', flags.limit, 1, EVENTS_LIMIT.max);
  const before = flags.before === undefined ? undefined : integerArgument('--before', flags.before, 1);
  if (type !== undefined && ringOf(type) < 0)
    throw invalidValue('--type', type, 'there is no such type of event', `use one of ${EVENT_TYPES.join(', ')}`);
  const events = await withClient(flags, io, (client) => client.cluster.events({ limit, before, type }));
  const rows = events.map((e) => [String(e.id), formatTime(e.timeMs), e.type, e.user ?? '-', e.message]);
  const lines = rows.length === 0 ? ['no events'] : formatTable([['ID', 'TIME', 'TYPE', 'USER', 'MESSAGE'], ...rows]);
  await writeResult(io, flags, events, `${lines.join('\n')}\n`);
}

export function addEventsCommand(program: CliCommand): void {
  addClientFlags(program.command('events'))
    .description('print recent elections, crashes, range deletions and other events, newest first')
    .option('--limit <count>', `print at most this many events (default: ${EVENTS_LIMIT.default})`)
    .option('--before <id>', 'print only events with a lower id')
    .option('--type <type>', 'print only events of this type, such as crash or range-deletion')
    .option('--json', 'print JSON')
    .run(printEvents);
}

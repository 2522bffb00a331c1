// Generates TypeScript and Rust from proto/redis-commands.txt and proto/redis-events.txt, whose comments describe their
// columns. proto.mjs writes the files.
import { block, file, pascalCase, rowsOf } from './lib/tables.mjs';

function fail(message) {
  throw new Error(`proto/redis-commands.txt: ${message}`);
}

// ---- Reading the commands

/** Returns a key selector of ts/redis/proto/keys.ts, as source text. */
function keySelector(cell) {
  if (cell.includes(',')) return `keys.both(${cell.split(',').map(keySelector).join(', ')})`;
  if (/^count@\d+$/.test(cell)) return `keys.countedAt(${cell.slice('count@'.length)})`;
  const named = { pairs: 'keys.ofPairs', streams: 'keys.ofStreamRead', store: 'keys.sortDestination' }[cell];
  if (named !== undefined) return named;
  const [, first, last = first] = /^(\d+)(?:\.\.(-?\d*))?$/.exec(cell) ?? fail(`invalid keys '${cell}'`);
  return last === '' ? `keys.between(${first})` : `keys.between(${first}, ${Number(last) + 1})`;
}

/** The fields that each flag adds to a `RedisCommandSpec` of ts/redis/proto/commands.ts, as source text. */
const FLAG_FIELDS = {
  writes: (keys) => [`writtenKeys: ${keySelector(keys)}`],
  right: (right) => [`right: '${right}'`],
  multi: (behaviour) => [`inMulti: '${behaviour}'`],
  'undeclared-keys': () => ['hasUndeclaredKeys: true'],
  'adds-nothing': () => ['addsNothing: true'],
  'returns-values': () => ['returnsValues: true'],
  blocking: () => ['mayBlock: true'],
  combinable: (reply = 'short') => [`combinable: '${reply}'`],
  internal: () => ['isInternal: true'],
  'before-auth': () => ['isAllowedBeforeAuth: true'],
  subscribed: () => ['isAllowedWhileSubscribed: true'],
  'no-quota': () => ['isExemptFromQuotas: true'],
  audited: () => ['isAudited: true'],
  query: () => [],
  'no-script': () => [],
};

function parseArgument(word) {
  const [, name, repetition, count] =
    /^([a-z]\w*)(\*|\+|\{(\d+),\})?$/.exec(word) ?? fail(`invalid argument '${word}'`);
  return { name, isRepeated: repetition !== undefined, countMin: repetition === '*' ? 0 : Number(count ?? 1) };
}

function parseCommand(family, [syntax, effect, keys, flagsCell]) {
  const words = syntax.split(' ');
  const names = words.filter((word) => /^[A-Z]/.test(word)).map((word) => word.toLowerCase());
  const args = words.slice(names.length).map(parseArgument);
  const flags = new Map(flagsCell?.split(' ').map((flag) => flag.split('=')));
  const runsInStateMachine = family !== 'Listener';
  for (const flag of flags.keys()) if (!Object.hasOwn(FLAG_FIELDS, flag)) fail(`${syntax}: unknown flag '${flag}'`);
  if (effect !== 'read' && effect !== 'write' && (effect !== undefined || runsInStateMachine || keys !== undefined))
    fail(`${syntax}: the effect must be read or write`);
  if (flags.has('query') && effect !== 'read') fail(`${syntax}: a query must be a read`);
  const wordsMin = args.reduce((sum, { countMin }) => sum + countMin, names.length);
  const arity = args.some(({ isRepeated }) => isRepeated) ? -wordsMin : wordsMin;
  const isAllowedInScripts = runsInStateMachine && !flags.has('no-script');
  return {
    name: names.join('|'),
    names,
    args,
    arity,
    family,
    effect,
    keys,
    flags,
    runsInStateMachine,
    isAllowedInScripts,
  };
}

function parseCommands(text) {
  const commands = [];
  let family;
  for (const row of rowsOf(text)) {
    if (row[0].startsWith('[')) family = row[0].slice(1, -1);
    else commands.push(parseCommand(family, row));
  }
  return commands;
}

// ---- Commands in TypeScript

function typeScriptSpec({ name, arity, effect, keys, flags, runsInStateMachine, isAllowedInScripts }) {
  const fields = [
    `name: '${name}'`,
    `arity: ${arity}`,
    `isReadOnly: ${effect === 'read'}`,
    `runsInStateMachine: ${runsInStateMachine}`,
    `isAllowedInScripts: ${isAllowedInScripts}`,
    ...(keys === undefined ? [] : [`keys: ${keySelector(keys)}`]),
    ...[...flags].flatMap(([flag, value]) => FLAG_FIELDS[flag](value)),
  ];
  return `  '${name}': { ${fields.join(', ')} },`;
}

function typeScriptCommands(commands) {
  const needsHandler = ({ runsInStateMachine, keys, flags }) =>
    !flags.has('internal') && (!runsInStateMachine || keys === undefined || flags.has('blocking'));
  const names = commands.filter(needsHandler).map(({ name }) => `  | '${name}'`);
  return file(
    'redis-commands.txt',
    "import * as keys from '../keys.js';",
    block('export const COMMAND_TABLE = {', commands.map(typeScriptSpec), '} as const;'),
    '/** The commands for which the listener has to do more than send them to the state machine. */\n' +
      `export type NameWithHandler =\n${names.join('\n')};`,
  );
}

// ---- Commands in Rust

const RUST_SPEC = `/// A row of the table.
pub struct Spec {
    /// In lower case. A subcommand is named like \`xgroup|create\`.
    pub name: &'static str,
    pub is_read_only: bool,
    pub is_allowed_in_scripts: bool,
    /// True for a write that only removes data or changes a TTL.
    pub adds_nothing: bool,
    /// True if a scan may run the command on one collection, outside the log.
    pub is_query: bool,
    /// Binds the words after the first to the command's arguments. Fails if their number is wrong.
    pub(crate) bind: for<'a> fn(&'a [&'a [u8]]) -> Option<Command<'a>>,
}`;

const rustConstant = (name) => name.toUpperCase().replace('|', '_');
const rustVariant = (name, fields) => pascalCase(name) + (fields.length === 0 ? '' : `(${fields.join(', ')})`);

function rustFamily(family, commands) {
  const fieldType = ({ name, isRepeated }) => `/* ${name} */ ${isRepeated ? "&'a [&'a [u8]]" : "&'a [u8]"}`;
  const variants = commands.map(({ name, args }) => `    ${rustVariant(name, args.map(fieldType))},`);
  return block(`pub(crate) enum ${family}Command<'a> {`, variants, '}');
}

function rustSpec({ name, names, args, family, effect, flags, isAllowedInScripts }) {
  const bindings = args.map((arg) => (arg.isRepeated ? `${arg.name} @ ..` : arg.name));
  const pattern = [...names.slice(1).map(() => '_'), ...bindings].join(', ');
  const repeated = args.find(({ isRepeated, countMin }) => isRepeated && countMin > 0);
  const guard = repeated === undefined ? '' : ` if ${repeated.name}.len() >= ${repeated.countMin}`;
  const fields = args.map((arg) => arg.name);
  const command = `Command::${family}(${family}Command::${rustVariant(name, fields)})`;
  return block(
    `static ${rustConstant(name)}: Spec = Spec {`,
    [
      `    name: "${name}", is_read_only: ${effect === 'read'}, is_allowed_in_scripts: ${isAllowedInScripts}, adds_nothing: ${flags.has('adds-nothing')}, is_query: ${flags.has('query')},`,
      `    bind: |args| match args { [${pattern}]${guard} => Some(${command}), _ => None },`,
    ],
    '};',
  );
}

function rustLookup(commands) {
  const arms = commands.map(({ name, names: [first, subcommand] }) => {
    const guard = subcommand === undefined ? '' : ` if is_subcommand(b"${subcommand}")`;
    return `        "${first}"${guard} => Some(&${rustConstant(name)}),`;
  });
  return `/// Returns the row of a command. \`name\` must be in lower case.
pub(crate) fn find(name: &str, args: &[&[u8]]) -> Option<&'static Spec> {
    let is_subcommand = |name: &[u8]| args.first().is_some_and(|arg| arg.eq_ignore_ascii_case(name));
    match name {
${arms.join('\n')}
        _ => None,
    }
}`;
}

function rustCommands(commands) {
  const families = [...new Set(commands.map(({ family }) => family))];
  const variants = families.map((family) => `    ${family}(${family}Command<'a>),`);
  const commandsOf = (family) => commands.filter((command) => command.family === family);
  return file(
    'redis-commands.txt',
    RUST_SPEC,
    block("pub(crate) enum Command<'a> {", variants, '}'),
    families.map((family) => rustFamily(family, commandsOf(family))),
    rustLookup(commands),
    commands.map(rustSpec),
  );
}

// ---- Events

function typeScriptEvents(rows) {
  const notification = (text) => `['${text.replace(':', "', '")}']`;
  const entries = rows
    .filter(([, , cell]) => cell !== 'default')
    .map(([number, , cell]) => `  ${number}: [${cell?.split(' ').map(notification).join(', ') ?? ''}],`);
  return file(
    'redis-events.txt',
    'export type KeyspaceEvent = readonly [eventClass: string, name: string];',
    '/** The notifications for the cause of a change. A cause with the default notification has no entry. */\n' +
      block('export const EVENTS_BY_CAUSE: Readonly<Record<number, readonly KeyspaceEvent[]>> = {', entries, '};'),
  );
}

function rustEvents(rows) {
  const variants = rows.map(([number, name]) => `    ${name} = ${number},`);
  return file(
    'redis-events.txt',
    "/// The cause of a key's change, which selects its keyspace notification.\n#[derive(Clone, Copy)]\n" +
      block('pub enum Event {', variants, '}'),
  );
}

/** Returns the contents of the generated files of each language, by file name. */
export function generateRedisTables(commandsText, eventsText) {
  const commands = parseCommands(commandsText);
  const events = rowsOf(eventsText);
  return {
    typeScript: { 'commands.ts': typeScriptCommands(commands), 'events.ts': typeScriptEvents(events) },
    rust: {
      'commands.rs': rustCommands(commands.filter(({ runsInStateMachine }) => runsInStateMachine)),
      'events.rs': rustEvents(events),
    },
  };
}

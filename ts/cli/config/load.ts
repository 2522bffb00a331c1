// Joins flags, environment, file and defaults into one configuration that knows where each value comes from.
import { readFileSync } from 'node:fs';
import { parse as parseToml, TomlError } from 'smol-toml';
import { nearest } from '../../base/nearest.js';
import { UsageError } from '../exit.js';
import { secret, type Value } from './kinds.js';
import { flagOf, OPTIONS, type Option, variableOf } from './options.js';

export interface Setting {
  readonly option: Option;
  /** undefined: not given, and without a default of its own. */
  readonly value: Value | undefined;
  /** `flag --listen`, `environment ERAFT_LISTEN`, `file eraft.toml`, `default`. */
  readonly source: string;
}

export type Settings = ReadonlyMap<string, Setting>;

export interface Sources {
  /** Option name to the value given as a flag. */
  readonly flags: Readonly<Record<string, unknown>>;
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly file?: string | undefined;
}

/** @throws UsageError for an unknown key, a bad value, a file that cannot be read */
export function loadSettings(sources: Sources): Settings {
  const file = sources.file === undefined ? {} : readFile(sources.file);
  const settings = new Map<string, Setting>();
  for (const option of OPTIONS) {
    const { name } = option;
    const fromFlag = sources.flags[name];
    const fromEnvironment = sources.environment[variableOf(name)];
    if (fromFlag !== undefined) settings.set(name, setting(option, fromFlag, `flag ${flagOf(name)}`));
    else if (fromEnvironment !== undefined)
      settings.set(name, setting(option, fromEnvironment, `environment ${variableOf(name)}`));
    else if (name in file) settings.set(name, setting(option, file[name], `file ${sources.file}`));
    else settings.set(name, { option, value: option.default, source: 'default' });
  }
  return settings;
}

function setting(option: Option, given: unknown, source: string): Setting {
  if (typeof given === 'string' && given.includes('PRIVATE KEY-----'))
    throw new UsageError(
      `${option.name} (${source}) holds a private key`,
      'options are shown to people',
      'name its file',
    );
  try {
    return { option, value: option.kind.parse(given), source };
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    throw new UsageError(
      `bad value ${option.kind === secret ? secret.show('') : JSON.stringify(given)} for ${option.name} (${source})`,
      `it ${why}`,
      `correct it. ${option.name}: ${option.about}`,
    );
  }
}

function readFile(path: string): Record<string, unknown> {
  let text: string;
  try {
    text = readFileSync(path, 'utf8');
  } catch (error) {
    throw new UsageError(
      `cannot read the configuration file ${path}`,
      reason(error),
      'name a readable file with --config',
    );
  }
  const format = path.endsWith('.json') ? 'JSON' : 'TOML';
  let content: unknown;
  try {
    content = format === 'JSON' ? JSON.parse(text.replace(/^\ufeff/, '')) : parseToml(text);
  } catch (error) {
    throw new UsageError(
      `the configuration file ${path} is not valid ${format}${error instanceof TomlError ? ` in line ${error.line}` : ''}`,
      reason(error).replace(/, (\.{3})?".*/, ''), // JSON.parse quotes the file, which may hold a token
      'correct it, and save it as UTF-8; files ending in .json are JSON, all others TOML',
    );
  }
  if (typeof content !== 'object' || content === null || Array.isArray(content)) {
    throw new UsageError(
      `the configuration file ${path} holds no options`,
      `it must be a table, not ${Array.isArray(content) ? 'a list' : 'a single value'}`,
      'see docs/configuration.md',
    );
  }
  const names = OPTIONS.map((option) => option.name);
  for (const key of Object.keys(content)) {
    if (names.includes(key)) continue;
    throw new UsageError(
      `unknown option ${JSON.stringify(key)} in ${path}`,
      'eraft has no such option',
      insteadOf(key, (content as Record<string, unknown>)[key], names),
    );
  }
  for (const section of SECTIONS) checkSection(path, section, content as Record<string, unknown>, names);
  return content as Record<string, unknown>;
}

function insteadOf(key: string, value: unknown, names: readonly string[]): string {
  const inside = typeof value === 'object' && value !== null ? Object.keys(value) : [];
  if (inside.some((name) => names.includes(name))) {
    return `write ${inside.join(', ')} at the top level: the only sections of the file are ${SECTIONS.map((name) => `[${name}]`).join(' and ')}`;
  }
  const close = nearest(key, names);
  return close === undefined ? 'see docs/configuration.md for all options' : `did you mean ${close}?`;
}

/** Options that are tables. */
const SECTIONS = ['peers', 'label'];

/** In TOML, everything below the line [peers] belongs to it. */
function checkSection(path: string, section: string, content: Record<string, unknown>, names: readonly string[]): void {
  const table = content[section];
  if (typeof table !== 'object' || table === null) return;
  const lost = Object.keys(table).filter((name) => names.includes(name));
  if (lost.length === 0) return;
  throw new UsageError(
    `${lost.join(', ')} in ${path} is part of [${section}]`,
    'a section goes on to the end of the file, or to the next section',
    `move ${lost.join(', ')} above the line [${section}]`,
  );
}

function reason(error: unknown): string {
  return (error instanceof Error ? error.message : String(error)).split('\n')[0] ?? '';
}

/** Variables of eraft that are no options of a replica. */
const OTHER_VARIABLES = [
  'ERAFT_ENDPOINTS',
  'ERAFT_TIMEOUT_MS',
  'ERAFT_CONFIG',
  'ERAFT_TLS',
  'ERAFT_TOKEN',
  'ERAFT_TOKEN_FILE',
  'ERAFT_SEED',
  'ERAFT_SOAK',
];

/**
 * Sentences about variables that look like misspelt ones. A warning, not an error: others may set ERAFT_… too
 * (Kubernetes sets ERAFT_PORT and ERAFT_SERVICE_HOST for a service named eraft).
 */
export function suspiciousVariables(environment: Readonly<Record<string, string | undefined>>): string[] {
  const known = [...OPTIONS.map((option) => variableOf(option.name)), ...OTHER_VARIABLES];
  const warnings: string[] = [];
  for (const name of Object.keys(environment)) {
    if (!name.startsWith('ERAFT_') || known.includes(name)) continue;
    const close = nearest(
      name.slice('ERAFT_'.length),
      known.map((each) => each.slice('ERAFT_'.length)),
    );
    if (close !== undefined)
      warnings.push(`${name} in the environment is no option of eraft. Did you mean ERAFT_${close}?`);
  }
  return warnings;
}

/** A table of what is in force and where it comes from. */
export function printSettings(settings: Settings): string {
  const rows = [...settings.values()].map(({ option, value, source }) => {
    const shown = value === undefined ? '-' : option.kind.show(value);
    return [option.name, shown, source] as const;
  });
  const width = (column: 0 | 1): number => Math.max(...rows.map((row) => row[column].length));
  const [first, second] = [width(0), width(1)];
  return rows.map(([name, value, source]) => `${name.padEnd(first)}  ${value.padEnd(second)}  ${source}\n`).join('');
}

/** The same for programs. */
export function settingsAsJson(settings: Settings): string {
  const entries = [...settings].map(
    ([name, { option, value = null, source }]) =>
      [name, { value: option.kind === secret && value !== null ? secret.show(value) : value, source }] as const,
  );
  return `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`;
}

// Merges flags, environment variables, the configuration file and defaults, in that order of precedence, and records
// the source of each value.
import { readFileSync } from 'node:fs';
import { closestMatch } from '../../base/closest-match.js';
import { errorMessage } from '../../base/errors.js';
import { defaultMemoryBytes } from '../../base/memory-budget.js';
import { UsageError } from '../exit.js';
import { formatTable } from '../io.js';
import { parse as parseToml, TomlError } from '../libraries/smol-toml.js';
import { type OptionValue, secret } from './option-types.js';
import { environmentVariableName, flagName, OPTIONS, RENAMED_OPTIONS, type ServeOption } from './options.js';

export interface Setting {
  readonly option: ServeOption;
  /** Undefined if the option is not set and has no default. */
  readonly value: OptionValue | undefined;
  /**
   * The origin of the value, for messages: `flag --listen`, `environment ERAFT_LISTEN`, `file eraft.toml` or `default`.
   */
  readonly source: string;
}

export type Settings = ReadonlyMap<string, Setting>;

export interface SettingSources {
  /** The values of command-line flags, by option name. */
  readonly flags: Readonly<Record<string, unknown>>;
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly file?: string | undefined;
}

/**
 * @param options - The options to load. The values of the others are not checked.
 * @throws UsageError for an unknown key, an invalid value or an unreadable file.
 */
export function loadSettings({ flags, environment, file }: SettingSources, options = OPTIONS): Settings {
  const fileValues = file === undefined ? {} : readConfigFile(file);
  const load = (option: ServeOption): Setting => {
    const { name } = option;
    const variable = environmentVariableName(name);
    if (flags[name] !== undefined) return parseSetting(option, flags[name], `flag ${flagName(name)}`);
    if (environment[variable] !== undefined)
      return parseSetting(option, environment[variable], `environment ${variable}`);
    if (name in fileValues) return parseSetting(option, fileValues[name], `file ${file}`);
    return { option, value: name === 'memoryBytes' ? defaultMemoryBytes() : option.default, source: 'default' };
  };
  return new Map(options.map((option) => [option.name, load(option)]));
}

/** Other unknown variables cause only a warning, but ignoring these would start a node without their settings. */
export function rejectRenamedVariables(environment: SettingSources['environment']): void {
  for (const [former, name] of RENAMED_OPTIONS) {
    const variable = environmentVariableName(former);
    if (environment[variable] === undefined) continue;
    const advice = `set ${environmentVariableName(name)} instead`;
    throw new UsageError(`unknown environment variable ${variable}`, 'the option has another name', advice);
  }
}

function parseSetting(option: ServeOption, rawValue: unknown, source: string): Setting {
  if (typeof rawValue === 'string' && rawValue.includes('PRIVATE KEY-----'))
    throw new UsageError(
      `${option.name} (${source}) contains a private key`,
      'option values can be printed, which would expose the key',
      'set the option to the path of the key file',
    );
  try {
    return { option, value: option.type.parse(rawValue), source };
  } catch (error) {
    throw new UsageError(
      // `secret.format` ignores its argument and returns a placeholder.
      `invalid value ${option.type === secret ? secret.format('') : JSON.stringify(rawValue)} for ${option.name} (${source})`,
      `it ${(error as Error).message}`,
      `correct the value. ${option.name}: ${option.description}`,
    );
  }
}

function readConfigFile(path: string): Record<string, unknown> {
  let text: string;
  try {
    text = readFileSync(path, 'utf8');
  } catch (error) {
    throw new UsageError(
      `cannot read the configuration file ${path}`,
      firstLineOfError(error),
      'specify a readable file with --config',
    );
  }
  const format = path.endsWith('.json') ? 'JSON' : 'TOML';
  let content: unknown;
  try {
    content = format === 'JSON' ? JSON.parse(text.replace(/^\ufeff/, '')) : parseToml(text);
  } catch (error) {
    throw new UsageError(
      `the configuration file ${path} is not valid ${format}${error instanceof TomlError ? ` in line ${error.line}` : ''}`,
      // Strip the excerpt that JSON.parse quotes from the file, because it may contain a token.
      firstLineOfError(error).replace(/, (\.{3})?".*/, ''),
      'correct the file and save it as UTF-8; a file that ends in .json is parsed as JSON, any other as TOML',
    );
  }
  if (typeof content !== 'object' || content === null || Array.isArray(content)) {
    throw new UsageError(
      `the configuration file ${path} has the wrong structure`,
      `it must be a table, not ${Array.isArray(content) ? 'a list' : 'a single value'}`,
      'see docs/reference/configuration.md',
    );
  }
  const names = OPTIONS.map((option) => option.name);
  for (const key of Object.keys(content)) {
    if (names.includes(key)) continue;
    throw new UsageError(
      `unknown option ${JSON.stringify(key)} in ${path}`,
      'eraft has no such option',
      unknownOptionAdvice(key, (content as Record<string, unknown>)[key], names),
    );
  }
  for (const section of SECTIONS) checkSection(path, section, content as Record<string, unknown>, names);
  return content as Record<string, unknown>;
}

function unknownOptionAdvice(key: string, value: unknown, names: readonly string[]): string {
  const nestedKeys = typeof value === 'object' && value !== null ? Object.keys(value) : [];
  if (nestedKeys.some((name) => names.includes(name))) {
    return `move ${nestedKeys.join(', ')} to the top level: the only sections of the file are ${SECTIONS.map((name) => `[${name}]`).join(', ')}`;
  }
  const suggestion = closestMatch(RENAMED_OPTIONS.get(key) ?? key, names);
  return suggestion === undefined
    ? 'see docs/reference/configuration.md for all options'
    : `did you mean ${suggestion}?`;
}

/** The options whose values are tables. */
const SECTIONS = ['peers', 'labels', 'tuning'];

/**
 * Detects top-level options that were written below a TOML header such as `[peers]`, and so became part of that
 * section.
 */
function checkSection(path: string, section: string, content: Record<string, unknown>, names: readonly string[]): void {
  const table = content[section];
  if (typeof table !== 'object' || table === null) return;
  const misplaced = Object.keys(table).filter((name) => names.includes(name));
  if (misplaced.length === 0) return;
  throw new UsageError(
    `${misplaced.join(', ')} in ${path} is part of [${section}]`,
    'a TOML section extends to the next section header or to the end of the file',
    `move ${misplaced.join(', ')} above the line [${section}]`,
  );
}

function firstLineOfError(error: unknown): string {
  return errorMessage(error).split('\n')[0] ?? '';
}

/** Valid `ERAFT_*` variables that are not in `OPTIONS`. The last three are used by eraft's tests. */
const NON_SERVE_VARIABLES = [
  'ERAFT_ENDPOINTS',
  'ERAFT_TIMEOUT_MS',
  'ERAFT_CONFIG',
  'ERAFT_TLS',
  'ERAFT_TOKEN',
  'ERAFT_TOKEN_FILE',
  'ERAFT_SOURCE_PASSWORD',
  'ERAFT_UWS_MODULE',
  'ERAFT_DEBUG_ASSERTIONS',
  'ERAFT_SEED',
  'ERAFT_SOAK',
];

/**
 * Returns a warning for each `ERAFT_*` variable that looks like a misspelled option. These are not errors, because
 * other software may use the prefix too: Kubernetes sets ERAFT_PORT and ERAFT_SERVICE_HOST for a service named eraft.
 */
export function misspelledVariableWarnings(environment: Readonly<Record<string, string | undefined>>): string[] {
  const known = [...OPTIONS.map((option) => environmentVariableName(option.name)), ...NON_SERVE_VARIABLES];
  const withoutPrefix = (variable: string): string => variable.slice('ERAFT_'.length);
  const warnings: string[] = [];
  for (const name of Object.keys(environment)) {
    if (!name.startsWith('ERAFT_') || known.includes(name)) continue;
    const suggestion = closestMatch(withoutPrefix(name), known.map(withoutPrefix));
    if (suggestion !== undefined)
      warnings.push(`the environment variable ${name} is not an eraft option. Did you mean ERAFT_${suggestion}?`);
  }
  return warnings;
}

/** Formats the effective settings as a table of name, value and source. */
export function formatSettings(settings: Settings): string {
  const rows = [...settings.values()].map(({ option, value, source }) => {
    const formatted = value === undefined ? '-' : option.type.format(value);
    return [option.name, formatted, source] as const;
  });
  return `${formatTable(rows).join('\n')}\n`;
}

/** Formats the effective settings as JSON, with secrets hidden. */
export function settingsAsJson(settings: Settings): string {
  const entries = [...settings].map(
    ([name, { option, value = null, source }]) =>
      [name, { value: option.type === secret && value !== null ? secret.format('') : value, source }] as const,
  );
  return `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`;
}

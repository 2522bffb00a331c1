// Generates pages of docs/reference from the built product, so it runs after a build.
//
// Each page has a template of the same name in scripts/reference/. The template holds the prose, and a `{{name}}` for
// each part that is generated. With `--check`, this script writes nothing, and fails if a page is out of date.
//
// The API reference comes from the docstrings instead. It needs TypeDoc, which the quick tests do not install, so they
// pass `--without-api`.
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { ERRORS } from '../build/ts/base/errors.js';
import { formatBytes, formatDuration } from '../build/ts/base/format.js';
import { LIMITS, MiB } from '../build/ts/base/limits.js';
import { MEMORY_SHARES, memoryShares } from '../build/ts/base/memory-budget.js';
import { addClientFlags } from '../build/ts/cli/commands/client-options.js';
import { flagName, OPTION_SECTIONS, OPTIONS } from '../build/ts/cli/config/options.js';
import { ADVICE } from '../build/ts/cli/error-advice.js';
import { EXIT } from '../build/ts/cli/exit.js';
import { PROCESS_IO } from '../build/ts/cli/io.js';
import { Command } from '../build/ts/cli/libraries/commander.js';
import { buildProgram } from '../build/ts/cli/program.js';
import { PUBLIC_REDIS_COMMANDS } from '../build/ts/redis/proto/commands.js';
import { renderMetrics } from '../build/ts/server/metrics.js';

const ROOT = new URL('..', import.meta.url);
const read = (path) => readFileSync(new URL(path, ROOT), 'utf8');

// ---- Markdown

const code = (text) => `\`${text}\``;
const yesNo = (value) => (value ? 'yes' : 'no');
const paragraphs = (...blocks) => blocks.flat().filter(Boolean).join('\n\n');

/** Turns a plain help text into a sentence, with its flags, placeholders and variables as code. */
function sentence(text) {
  const marked = text.replaceAll(/--[a-z][a-z\d-]*|<\w+>|ERAFT_[\w=]+|eraft (status|serve|user \w+)/g, code);
  return marked[0].toUpperCase() + marked.slice(1).replace(/\.?$/, '.');
}

function table(headings, rows) {
  if (rows.length === 0) return '';
  const line = (cells) => `| ${cells.map((cell) => String(cell).replaceAll('|', '\\|')).join(' | ')} |`;
  return [headings, headings.map(() => '---'), ...rows].map(line).join('\n');
}

/** Returns the doc comment of the object property `name` in a source file, on one line. */
function docComment(path, name) {
  const comments = [...read(path).matchAll(/\/\*\*(.*?)\*\/\s*(\w+:)?/gs)];
  const found = comments.find(([, , property]) => property === `${name}:`);
  if (found === undefined) throw new Error(`${path}: ${name} needs a doc comment for the reference`);
  return found[1].replaceAll(/\n\s*\* ?/g, ' ').trim();
}

// ---- Command line

const CONNECTION_OPTIONS = addClientFlags(new Command()).options;
const fullName = (command) => (command.parent ? `${fullName(command.parent)} ${command.name()}` : command.name());
const descendants = (command) => command.commands.flatMap((child) => [child, ...descendants(child)]);
const optionRow = (help, option) => [code(option.flags), sentence(help.optionDescription(option))];
const isServeOption = (option) => OPTIONS.some(({ name }) => flagName(name) === option.long);
const isConnectionOption = (option) =>
  CONNECTION_OPTIONS.some(({ flags, description }) => flags === option.flags && description === option.description);

/** Returns the text that `--help` prints after the options, with the paths of documentation pages as links. */
function helpFooter(command) {
  let output = '';
  command.configureOutput({ writeOut: (text) => (output += text) }).outputHelp();
  const footer = output.replace(command.helpInformation(), '').trim();
  return footer && sentence(footer).replaceAll(/docs\/(\S+\.md)/g, '[$1](../$1)');
}

function commandSection(command) {
  const help = command.createHelp();
  const isListedElsewhere = command.name() === 'serve' ? isServeOption : isConnectionOption;
  const argumentRows = command.registeredArguments
    .filter((argument) => argument.description)
    .map((argument) => [code(argument.name()), sentence(help.argumentDescription(argument))]);
  const optionRows = command.options
    .filter((option) => !option.hidden && !isListedElsewhere(option))
    .map((option) => optionRow(help, option));
  return paragraphs(
    `${command.parent.parent ? '###' : '##'} ${fullName(command)}`,
    sentence(command.description()),
    `\`\`\`text\n${help.commandUsage(command)}\n\`\`\``,
    table(['Argument or option', 'Description'], [...argumentRows, ...optionRows]),
    command.options.some(isConnectionOption) && 'Accepts the [connection options](#connection-options).',
    helpFooter(command),
  );
}

function cli() {
  const program = buildProgram(PROCESS_IO, () => undefined);
  const index = program.commands.map((command) => [
    `[${command.name()}](#eraft-${command.name()})`,
    sentence(command.description()),
  ]);
  const connectionOptions = CONNECTION_OPTIONS.map((option) => optionRow(program.createHelp(), option));
  return {
    index: table(['Command', 'Description'], index),
    connectionOptions: table(['Option', 'Description'], connectionOptions),
    commands: paragraphs(descendants(program).map(commandSection)),
  };
}

// ---- Configuration, errors and limits

function configuration() {
  const row = ({ name, type, default: value, description }) => [
    code(name),
    code(`${flagName(name)} ${type.placeholder}`.trim()),
    value === undefined ? description : `${description} Default: ${code(type.format(value))}.`,
  ];
  const sections = OPTION_SECTIONS.map(({ title, options }) =>
    paragraphs(`## ${title}`, table(['Key', 'Flag', 'Description'], options.map(row))),
  );
  return { options: paragraphs(sections) };
}

function errors() {
  const sections = Object.entries(ERRORS).map(([name, { wire, retryable, outcome }]) =>
    paragraphs(
      `### ${name}`,
      docComment('ts/base/errors.ts', name),
      `**What to do:** ${sentence(ADVICE[name])}`,
      `Retryable: ${yesNo(retryable)}. Outcome: ${code(outcome)}. Wire number: ${wire}.`,
    ),
  );
  const exitCodes = Object.entries(EXIT).map(([name, value]) => [value, docComment('ts/cli/exit.ts', name)]);
  return { errors: paragraphs(sections), exitCodes: table(['Code', 'Meaning'], exitCodes) };
}

function limits() {
  const format = (name, value) => {
    if (name.includes('Bytes')) return formatBytes(value).replace('.0 ', ' ');
    return name.endsWith('Ms') ? formatDuration(value) : value.toLocaleString('en-US');
  };
  const rows = Object.entries(LIMITS).map(([name, value]) => [
    code(name),
    format(name, value),
    docComment('ts/base/limits.ts', name),
  ]);
  return { limits: table(['Limit', 'Value', 'Description'], rows) };
}

function memory() {
  const budgets = [256, 512, 2048];
  const sizes = (name) => budgets.map((budget) => String(Math.round(memoryShares(budget * MiB)[name] / MiB)));
  const rows = Object.entries(MEMORY_SHARES).map(([name, { percent, min, max }]) => [
    code(name),
    docComment('ts/base/memory-budget.ts', name),
    `${percent} %, ${Math.round(min)} to ${max}`,
    ...sizes(name),
  ]);
  rows.push([code('cache'), 'Frequently read data.', 'the rest', ...sizes('cache')]);
  rows.push([code('overhead'), 'See above.', '', ...sizes('overhead')]);
  return { shares: table(['Share', 'Holds', 'Size', ...budgets.map(String)], rows) };
}

// ---- Metrics

/** Returns /metrics of a node with TLS, Redis, a peer and a diverged replica, so that every metric and label occurs. */
function exposition() {
  const mismatches = [{ shard: 1, diverged: [2], isDisputed: true }];
  const node = { tls: {}, peers: [{ id: 2 }], consistency: { mismatches }, pools: [] };
  const listeners = {
    webSocket: {},
    http: {},
    redis: {},
    rejected: {},
    pools: { requests: {} },
    busySeconds: { 1: 0 },
  };
  return renderMetrics(1, node, listeners, /* logger */ {});
}

function metrics() {
  const families = exposition().matchAll(/^# HELP (\w+) (.+)\n# TYPE \w+ (\w+)\n(.*)/gm);
  const rows = [...families].map(([, name, help, type, firstSample]) => {
    const labels = (firstSample.match(/\w+(?==")/g) ?? []).filter((label) => label !== 'node');
    return [code(name), type, sentence(labels.length === 0 ? help : `${help}. Labels: ${labels.map(code).join(', ')}`)];
  });
  return { metrics: table(['Metric', 'Type', 'Description'], rows.sort()) };
}

// ---- Redis

function redisCommands() {
  const commands = PUBLIC_REDIS_COMMANDS.toSorted((a, b) => (a.name < b.name ? -1 : 1));
  const rows = commands.map(({ name, arity, inMulti, isAllowedInScripts }) => {
    const words = name.toUpperCase().split('|');
    return [
      code(words.join(' ')),
      `${Math.abs(arity) - words.length}${arity < 0 ? ' or more' : ''}`,
      { runs: 'not queued', refused: 'rejected' }[inMulti] ?? 'queued',
      yesNo(isAllowedInScripts),
    ];
  });
  return { commands: table(['Command', 'Arguments', 'After MULTI', 'In scripts'], rows) };
}

// ---- Pages

const PAGES = [
  ['cli.md', 'ts/cli/commands', cli],
  ['configuration.md', 'ts/cli/config/options.ts', configuration],
  ['errors.md', 'ts/base/errors.ts', errors],
  ['limits.md', 'ts/base/limits.ts', limits],
  ['memory.md', 'ts/base/memory-budget.ts', memory],
  ['metrics.md', 'ts/server/metrics.ts', metrics],
  ['redis-commands.md', 'proto/redis-commands.txt', redisCommands],
];

/** Writes a page, or deletes it if `text` is undefined. With `--check`, only reports a difference. */
function updatePage(page, text) {
  const url = new URL(page, ROOT);
  if ((existsSync(url) ? read(page) : undefined) === text) return;
  if (process.argv.includes('--check')) {
    process.stderr.write(`${page} is out of date; run npm run docs, and commit the result\n`);
    process.exitCode = 1;
  } else if (text === undefined) rmSync(url);
  else {
    mkdirSync(new URL('.', url), { recursive: true });
    writeFileSync(url, text);
  }
}

async function updateApiReference() {
  const { generateApiReference } = await import('./api/generate.mjs');
  await generateApiReference(fileURLToPath(new URL('build/api', ROOT)));
  const [generated, committed] = ['build/api/eraft/', 'docs/reference/api/eraft/'];
  const names = [generated, committed]
    .map((dir) => new URL(dir, ROOT))
    .flatMap((url) => (existsSync(url) ? readdirSync(url, { recursive: true }) : []));
  for (const name of new Set(names.filter((each) => each.endsWith('.md'))))
    updatePage(committed + name, existsSync(new URL(generated + name, ROOT)) ? read(generated + name) : undefined);
}

for (const [name, source, generate] of PAGES) {
  const [template, page] = [`scripts/reference/${name}`, `docs/reference/${name}`];
  const notice = `*This page is generated from ${code(source)} and ${code(template)}. Do not edit it by hand.*`;
  const parts = { notice, ...generate() };
  const text = read(template).replaceAll(/\{\{(\w+)\}\}/g, (placeholder, part) => {
    if (!parts[part]) throw new Error(`${template}: nothing was generated for ${placeholder}`);
    return parts[part];
  });
  updatePage(page, text);
}

if (!process.argv.includes('--without-api')) await updateApiReference();

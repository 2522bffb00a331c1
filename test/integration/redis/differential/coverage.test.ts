// Every command and option that Redis 7.2 describes in COMMAND DOCS must work, or be refused by name and be listed in
// the reference.
//
// Needs: eraft-redis72
import assert from 'node:assert/strict';
import { PUBLIC_REDIS_COMMANDS } from '../../../../ts/redis/proto/commands.js';
import { readText } from '../../../support/sources.js';
import { KEYWORDS } from './grammar.js';
import { comparisonTest, sendPipeline } from './servers.js';

/** The fields of a command or an argument. */
interface Doc {
  readonly name?: string;
  readonly type?: string;
  readonly token?: string;
  readonly flags?: string[];
  readonly arguments?: unknown[][];
  readonly subcommands?: unknown[];
}

const SECTION = /^## Unsupported commands.*?^## /ms.exec(readText('scripts/reference/redis-commands.md'))?.[0] ?? '';
const LISTED = [...SECTION.matchAll(/`([A-Z_ -]+)`/g)].map(([, name = '']) => name);
const SUPPORTED = new Set(PUBLIC_REDIS_COMMANDS.map(({ name }) => name));
/** Valid values, by the name or the type of an argument. All others are 1. */
const VALUES: Readonly<Record<string, string>> = {
  key: 'k',
  double: '0.01',
  cursor: '0',
  protover: '3',
  username: 'default',
};

const entriesOf = (map: unknown[]) =>
  map.flatMap((name, i) => (i % 2 ? [] : [[name, map[i + 1]] as [string, unknown[]]]));
const docOf = (map: unknown[]): Doc => Object.fromEntries(entriesOf(map));

function commandsIn(map: unknown[]): [string, Doc][] {
  return entriesOf(map).flatMap(([name, fields]) => {
    const doc = docOf(fields);
    return doc.subcommands === undefined ? [[name, doc] as [string, Doc]] : commandsIn(doc.subcommands);
  });
}

/** Returns lists of words that together use every option. The first has only what is required. */
function examplesOf({ name = '', type = 'block', token, flags, arguments: parts = [] }: Doc): string[][] {
  const children = parts.map(docOf).map(examplesOf);
  const required = children.map(([first = []]) => first);
  const varied = children.flatMap((examples, i) => examples.slice(1).map((words) => required.with(i, words).flat()));
  const nested = { block: [required.flat(), ...varied], oneof: children.flat(), 'pure-token': [[]] }[type];
  const bodies = nested ?? [[VALUES[name] ?? VALUES[type] ?? '1']];
  const examples = bodies.map((words) => (token === undefined ? words : [token, ...words]));
  return flags?.includes('optional') ? [[], ...examples] : examples;
}

/** Returns the error that a command gets in an empty database, if any. */
async function errorOf(port: number, command: string[]): Promise<string | undefined> {
  return /^:\d\r\n-(.*)/.exec(await sendPipeline(port, [['DEL', 'k', '1'], command]))?.[1];
}

comparisonTest(
  'every command and option of Redis 7.2 works, or is refused by name and listed',
  async ({ port }, real) => {
    const problems: string[] = [];
    const unused = new Set(LISTED);
    for (const [name, doc] of commandsIn((await real.client.call('COMMAND', 'DOCS')) as unknown[])) {
      const names = name.toUpperCase().split('|');
      for (const args of SUPPORTED.has(name) ? examplesOf(doc) : [[]]) {
        const command = [...names, ...args];
        const error = await errorOf(port, command);
        const listed = LISTED.find((entry) => `${command.join(' ')} `.startsWith(`${entry} `));
        unused.delete(listed ?? '');
        let isRight: boolean | undefined;
        if (listed !== undefined) isRight = error?.toUpperCase().includes(listed.split(' ').at(-1) ?? '');
        else if (SUPPORTED.has(name))
          isRight = error === undefined || (await isInvalid(real.port, command, args, error));
        if (!isRight) problems.push(`${command.join(' ')}: ${error}`);
      }
    }
    assert.deepEqual([...problems, ...unused], []);
  },
);

/** Returns true if Redis rejects the example too. The fuzzer, or blocking.test.ts, must then cover its options. */
async function isInvalid(port: number, command: string[], args: string[], error: string): Promise<boolean> {
  const isFuzzed = args.every((word) => !/^[A-Z]/.test(word) || KEYWORDS.has(word) || word === 'BLOCK');
  return isFuzzed && (await errorOf(port, command))?.split(' ')[0] === error.split(' ')[0];
}

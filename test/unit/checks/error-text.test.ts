// Checks that the product does not branch on the text of an error. Codes and fields exist for that.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { listFiles, readText } from '../../support/sources.js';

const TEXT = String.raw`\b(?:message|reason|problem|rejection|summary|advice|impact)`;
const INSPECTIONS = [
  new RegExp(String.raw`${TEXT}\??\.(?:includes|startsWith|endsWith|match|search|indexOf)\(`),
  new RegExp(String.raw`\.(?:test|exec)\([\w.?]*${TEXT}\)`),
  /\.message [!=]== |[!=]== (?!CHANGE\.)[\w.]+\.message\b/,
];

const EXEMPT = Object.values({
  'the first word of a Redis error is its code': ['ts/redis/client/query.ts', 'ts/redis/listener/'],
  'Redis has no error code for an unknown command': ['ts/redis/cli/import-source.ts'],
  'only avoids printing the same text twice': ['ts/cli/exit.ts'],
}).flat();

function linesMatching(patterns: readonly RegExp[], exempt: readonly string[]): string[] {
  return listFiles('ts', ['.ts', '.tsx'])
    .filter((file) => !exempt.some((path) => file.startsWith(path)))
    .flatMap((file) =>
      readText(file)
        .split('\n')
        .flatMap((line, i) => (patterns.some((pattern) => pattern.test(line)) ? [`${file}:${i + 1}`] : [])),
    );
}

test('no code searches or compares the text of an error', () => {
  assert.deepEqual(linesMatching(INSPECTIONS, EXEMPT), []);
});

test('no message embeds the lines in which the CLI prints the cause and the advice', () => {
  const printers = ['ts/cli/exit.ts', 'ts/cli/commands/doctor.ts', 'ts/cli/commands/check.ts'];
  assert.deepEqual(linesMatching([/ {2}(?:why|do): /], printers), []);
});

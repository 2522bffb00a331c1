// Runs the golden files in transcripts/. Each lists commands for a test cluster and the messages that its replicas
// exchange (see transcript.ts for the syntax). `npm test -- raft/transcripts --update` rewrites the files with the
// current output: review the difference before you commit it.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { UPDATE_GOLDEN } from '../../support/golden.js';
import { run } from './transcript.js';

const DIRECTORY = new URL('../../../../test/unit/raft/transcripts/', import.meta.url);

for (const name of readdirSync(DIRECTORY).sort()) {
  test(`transcript ${name}`, () => {
    const file = new URL(name, DIRECTORY);
    const expected = readFileSync(file, 'utf8');
    const actual = run(expected);
    if (UPDATE_GOLDEN) writeFileSync(file, actual);
    else assert.equal(actual, expected);
  });
}

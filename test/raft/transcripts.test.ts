// Each transcript records the messages that replicas exchange. `npm test -- raft/transcripts --update` rewrites the
// files with the current output: review the difference before you commit it.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { UPDATE_GOLDEN } from '../support/golden.js';
import { run } from './transcript.js';

const FOLDER = new URL('../../../test/raft/transcripts/', import.meta.url);

for (const name of readdirSync(FOLDER).sort()) {
  test(`transcript ${name}`, () => {
    const file = new URL(name, FOLDER);
    const expected = readFileSync(file, 'utf8');
    const told = run(expected);
    if (UPDATE_GOLDEN) writeFileSync(file, told);
    else assert.equal(told, expected);
  });
}

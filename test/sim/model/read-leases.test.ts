// Checks the Promela models of docs/internals/read-leases.md with Spin: with all rules, and without each of them.
//
// Needs: spin, gcc
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { ROOT } from '../../support/sources.js';
import { makeTempDir } from '../../support/storage.js';

/** Macros with which a model has a stale read. `ONLY_HOLDER`, `ONLY_D` and `ONLY_CONFIG` shorten the search. */
const UNSAFE = {
  'lease-protocol': [
    'HOLDER_TICK=7',
    'NO_RULE_1 ONLY_HOLDER=0 ONLY_D=SHORT_D ONLY_CONFIG=0',
    'NO_RULE_2_FROM_REQUEST',
    'NO_RULE_2_MARGIN',
    'NO_RULE_2_MATCH',
    'NO_RULE_3',
    'NO_RULE_3_REMOVED ONLY_D=SHORT_D ONLY_CONFIG=5',
    'NO_RULE_4',
    'NO_RULE_5',
    'NO_RULE_5_LONGEST ONLY_CONFIG=ALL',
    'NO_RULE_5_MEMBERS ONLY_D=SHORT_D ONLY_CONFIG=5',
    'NO_RULE_6',
    'NO_RULE_7_COMMITTED ONLY_HOLDER=0 ONLY_D=SHORT_D ONLY_CONFIG=ALL',
    'NO_RULE_7_END ONLY_D=SHORT_D ONLY_CONFIG=5',
    'NO_RULE_7_MEMBERS ONLY_D=SHORT_D ONLY_CONFIG=5',
    'NO_RULE_12',
    'NO_RULE_12_MATCH',
    'NO_CANCEL_REQUEST',
  ],
  'lease-reader': [
    'NO_RULE_8',
    'NO_RULE_8_UNNAMED',
    'NO_RULE_9_ORDER',
    'NO_RULE_9_FIRST_CHECK NO_RULE_9_SECOND_CHECK',
    'NO_RULE_10',
    'NO_RULE_11_ENTRIES',
    'NO_RULE_11_LEASE_END',
  ],
};

/** Builds the verifier of a model, runs it, and returns its report. */
function verify(t: TestContext, model: string, macros = '', optimization = '-O0'): string {
  const options = { cwd: makeTempDir(t), encoding: 'utf8' } as const;
  const defines = (macros.match(/\S+/g) ?? []).map((macro) => `-D${macro}`);
  execFileSync('spin', [...defines, '-a', join(ROOT, 'test/sim/model', `${model}.pml`)], options);
  execFileSync('gcc', ['-w', optimization, '-DSAFETY', '-DNOREDUCE', '-o', 'pan', 'pan.c'], options);
  // -E allows a process to block for good, and -n omits the list of unreached statements.
  return execFileSync('./pan', ['-E', '-n', '-w23'], options);
}

function assertSafe(report: string): void {
  assert.match(report, /errors: 0\b/);
  assert.doesNotMatch(report, /Search not completed|too small|out of memory/);
}

test('with all rules, the holder of a usable lease has every committed entry', (t) => {
  assertSafe(verify(t, 'lease-protocol', 'INVARIANT', '-O1'));
});

test('with all rules, a reading thread returns no stale value', (t) => {
  assertSafe(verify(t, 'lease-reader'));
});

test('during a single lease, either check of the lease in rule 9 suffices', (t) => {
  assertSafe(verify(t, 'lease-reader', 'NO_RULE_9_FIRST_CHECK'));
  assertSafe(verify(t, 'lease-reader', 'NO_RULE_9_SECOND_CHECK'));
});

for (const [model, variants] of Object.entries(UNSAFE)) {
  for (const macros of variants) {
    test(`with ${macros}, ${model} has a stale read`, (t) => {
      assert.match(verify(t, model, macros), /assertion violated.*isStale/);
    });
  }
}

// Helpers for tests which check that an illegal (non-linearizable) history is rejected for the right reason.
import assert from 'node:assert/strict';
import { describe as suite, test } from 'node:test';
import type { AssertGolden } from '../support/golden.js';
import { type EntryText, withoutRevisions } from './history-builders.js';
import { type CheckOptions, checkHistory, explain, type Operation } from './linearizability/index.js';

export interface IllegalHistory {
  readonly name: string;
  readonly history: readonly Operation[];
  readonly options?: CheckOptions;
  /** Whether only the revisions reveal the violation. The check without revisions is then skipped. */
  readonly needsRevisions?: true;
}

/** The output of a successful write. */
export const ok = (revision: number): { revision: number } => ({ revision });
/** The output of a successful write that also returns the entry that it replaced. */
export const okWithPrevious = (revision: number, previous: EntryText): object => ({
  revision,
  previous: previous === null ? null : parseEntry(previous),
});
const parseEntry = (text: string): object => ({ value: text.split('@')[0], revision: Number(text.split('@')[1]) });
/** The output of a transaction whose first condition failed. `text` is the entry that the condition found. */
export const failed = (text: EntryText): object => ({
  failed: [{ index: 0, current: text === null ? null : parseEntry(text) }],
});

interface RejectedOptions {
  /** Whether the histories must also be rejected when their revisions are removed. */
  readonly alsoWithoutRevisions: boolean;
  /** Compares each violation message with the golden file of the calling test. */
  readonly assertGolden: AssertGolden;
}

/** Defines one test for each history, in a suite that is named after `category`. */
export function testRejected(
  category: string,
  cases: readonly IllegalHistory[],
  { alsoWithoutRevisions, assertGolden }: RejectedOptions,
): void {
  suite(`rejected, ${category}`, () => {
    for (const { name, history, options = {}, needsRevisions } of cases) {
      test(name, () => {
        const verdict = checkHistory(history, options);
        assert.ok(!verdict.ok && verdict.kind === 'illegal', explain(verdict));
        assertGolden(`${category}: ${name}`, verdict.violation);
        assert.doesNotMatch(verdict.violation, /\n/);
        // The verdict must blame one operation, and list it among those involved in the violation.
        assert.ok(verdict.operation !== null && verdict.related.includes(verdict.operation));
        if (!alsoWithoutRevisions || needsRevisions === true) return;
        const verdictWithoutRevisions = checkHistory(withoutRevisions(history), options);
        assert.ok(
          !verdictWithoutRevisions.ok && verdictWithoutRevisions.kind === 'illegal',
          `without revisions: ${explain(verdictWithoutRevisions)}`,
        );
      });
    }
  });
}

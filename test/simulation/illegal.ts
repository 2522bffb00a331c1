// Helpers for tests which check that an illegal history is rejected for the right reason.
import assert from 'node:assert/strict';
import { describe as suite, test } from 'node:test';
import type { AssertGolden } from '../support/golden.js';
import { type Shown, withoutRevisions } from './history-makers.js';
import { type CheckOptions, checkHistory, explain, type Operation } from './linearizability/index.js';

export interface Illegal {
  readonly name: string;
  readonly history: readonly Operation[];
  readonly options?: CheckOptions;
  /** Whether the history becomes legal when its revisions are removed. */
  readonly byRevisionAlone?: true;
}

export const ok = (revision: number): { revision: number } => ({ revision });
export const wrote = (revision: number, previous: Shown): object => ({
  revision,
  previous: previous === null ? null : seen(previous),
});
const seen = (text: string): object => ({ value: text.split('@')[0], revision: Number(text.split('@')[1]) });
export const failed = (text: Shown): object => ({ failed: [{ index: 0, current: text === null ? null : seen(text) }] });

interface RejectedOptions {
  /** Whether the histories must also be rejected when their revisions are removed. */
  readonly blind: boolean;
  /** Compares each violation message with the golden file of the calling test. */
  readonly assertGolden: AssertGolden;
}

/** Defines one test for each history. */
export function rejected(kind: string, cases: readonly Illegal[], { blind, assertGolden }: RejectedOptions): void {
  suite(`rejected, ${kind}`, () => {
    for (const { name, history, options = {}, byRevisionAlone } of cases) {
      test(name, () => {
        const verdict = checkHistory(history, options);
        assert.ok(!verdict.ok && verdict.kind === 'illegal', explain(verdict));
        assertGolden(`${kind}: ${name}`, verdict.finding);
        assert.doesNotMatch(verdict.finding, /\n/);
        assert.ok(verdict.operation !== null && verdict.around.includes(verdict.operation));
        if (!blind || byRevisionAlone === true) return;
        const unread = checkHistory(withoutRevisions(history), options);
        assert.ok(!unread.ok && unread.kind === 'illegal', `without revisions: ${explain(unread)}`);
      });
    }
  });
}

// A linearizability checker: could a single store that runs one operation at a time have produced the clients' results?
//
// The input is a history (history.ts). The verdict is either success, or a one-line violation with the related
// operations. The checker is deterministic, and imports only files of this directory. It works in four steps:
//
// 1. Check the revisions in one pass (revisions.ts).
// 2. Derive constraints on writes with unknown outcome, and drop the irrelevant ones (unknown.ts).
// 3. Divide the history into partitions that share no key (partition.ts).
// 4. Search for a legal order of each partition (search.ts), using a model of the store (model.ts).
//
// shards.ts extends this to sharded histories. For examples, see ../linearizability.test.ts.
//
// The store is assumed to be empty at the start. To model existing data, prepend completed puts from a separate client.
import type { History, Operation } from './history.js';
import { orderByKey } from './key-order.js';
import { Model } from './model.js';
import { type Part, partsOf } from './partition.js';
import { aroundOf, describe, heldText, whoAndWhen } from './report.js';
import { checkRevisions, type Finding } from './revisions.js';
import { type SearchResult, search } from './search.js';
import { allKeys, keysOf, observationsOf, type Task, tasksOf } from './tasks.js';
import { settleUnknown } from './unknown.js';

export {
  type Change,
  type Condition,
  type History,
  HistoryRecorder,
  type Input,
  type Operation,
  type Output,
  parseHistory,
  type Seen,
} from './history.js';
export { describe } from './report.js';

export interface CheckOptions {
  /** The maximum number of model evaluations over all partitions. Exceeding it gives an `unfinished` verdict. */
  readonly stepsMax?: number;
  /**
   * Whether a stale read must be at least as new as every revision that its client observed earlier. Default: false.
   */
  readonly sessions?: boolean;
  /**
   * Whether revisions increase across all keys (`one log`, the default) or only per key (`by key`). The latter skips
   * the revision checks and stale reads; use shards.ts for a complete check.
   */
  readonly revisions?: 'one log' | 'by key';
}

export interface Failure {
  readonly ok: false;
  /** `unfinished` means that the step limit was reached without a result. Use a shorter history or a higher limit. */
  readonly kind: 'illegal' | 'unfinished';
  /** A one-line description. */
  readonly finding: string;
  /** The operation that cannot be explained, or null if none was identified. */
  readonly operation: Operation | null;
  /** The operations that help to understand the violation, in call order. */
  readonly around: readonly Operation[];
  /** A longest legal linearization of the start of the partition. Empty if the revision checks found the violation. */
  readonly prefix: readonly Operation[];
  readonly steps: number;
}

export type Verdict = { readonly ok: true; readonly steps: number; readonly parts: number } | Failure;

/** The most expensive of 10,000 simulated histories took about four million steps. */
export const STEPS_MAX_DEFAULT = 12_000_000;
const EXPLAIN_STEPS_MAX = 200_000;

/**
 * Checks a history. A step costs about 2 µs, and a history without unknown outcomes takes about two steps per
 * operation.
 */
export function checkHistory(history: History, options: CheckOptions = {}): Verdict {
  const keys = allKeys(history);
  const tasks = tasksOf(history);
  const settled = settleUnknown(tasks, keys);
  const hasOneLog = options.revisions !== 'by key';
  if (hasOneLog) {
    const wrong = checkRevisions(history, tasks, keys, { sessions: options.sessions ?? false });
    if (wrong !== null) return failureOf(wrong, history);
  } else orderByKey(settled.tasks);
  const stepsMax = options.stepsMax ?? STEPS_MAX_DEFAULT;
  const parts = partsOf(settled.tasks);
  let steps = 0;
  for (const part of parts) {
    const model = new Model(part.keys, part.tasks, settled.plain, hasOneLog);
    const result = search(model, part, stepsMax - steps);
    steps += result.steps;
    if (result.outcome === 'unfinished') return unfinished(part, result, steps);
    if (result.outcome === 'illegal') return illegal(part, model, result, history, steps);
  }
  return { ok: true, steps, parts: parts.length };
}

/** Formats a verdict: the violation, the related operations, and the end of the longest legal prefix. */
export function explain(verdict: Verdict): string {
  if (verdict.ok) return `linearizable (${verdict.parts} partitions, ${verdict.steps} steps)`;
  const lines = [
    verdict.finding,
    ...verdict.around.map((op) => `${op === verdict.operation ? '  > ' : '    '}${describe(op)}`),
  ];
  const last = verdict.prefix.at(-1);
  if (last !== undefined)
    lines.push(`  the longest legal prefix has ${verdict.prefix.length} operations and ends with: ${describe(last)}`);
  return lines.join('\n');
}

function failureOf({ finding, operation }: Finding, history: History): Failure {
  const around = aroundOf(operation, history, []);
  return { ok: false, kind: 'illegal', finding, operation, around, prefix: [], steps: 0 };
}

function unfinished(part: Part, result: SearchResult, steps: number): Failure {
  const on = part.keys.slice(0, 3).join(', ') + (part.keys.length > 3 ? ` and ${part.keys.length - 3} more keys` : '');
  const stuck = result.blocked === null ? '' : `; the search did not get past ${whoAndWhen(result.blocked)}`;
  const finding = `unfinished after ${steps} steps: ${part.tasks.length} operations on ${on}${stuck}`;
  const { blocked: operation, prefix } = result;
  const around = operation === null ? [] : aroundOf(operation, result.open.concat(operation), result.open);
  return { ok: false, kind: 'unfinished', finding, operation, around, prefix, steps };
}

/**
 * Builds the report for an illegal partition. A search without pruning hints gets further and so explains the violation
 * best. This first retries with no analysis of unknown writes. If that does not finish, it retries knowing only which
 * of them were observed.
 */
function illegal(part: Part, model: Model, result: SearchResult, history: History, steps: number): Failure {
  const unsettled = partsOf(tasksOf(history)).find((each) => each.tasks.some((task) => task.op === result.blocked));
  const shortSighted = part.tasks.map((task) => ({ ...task, after: new Set<Task>(), sawOnce: [] }));
  let all = steps;
  for (const other of [unsettled, { ...part, tasks: shortSighted }]) {
    if (other === undefined) continue;
    const otherModel = new Model(other.keys, other.tasks, (_, value) => value, model.hasOneLog);
    const otherResult = search(otherModel, other, EXPLAIN_STEPS_MAX);
    all += otherResult.steps;
    if (otherResult.outcome === 'illegal') return failedAt(other, otherModel, otherResult, history, all);
  }
  return failedAt(part, model, result, history, all);
}

function failedAt(part: Part, model: Model, result: SearchResult, history: History, steps: number): Failure {
  const { blocked, prefix, open } = result;
  if (blocked === null) throw new Error('the search reported an illegal partition without a blocked operation');
  const { input } = blocked;
  const ranged = input.op === 'scan' || input.op === 'deleteRange';
  const shown = [...keysOf(input), ...[...observationsOf(blocked)].map((each) => each.key)];
  const keys = [...new Set(ranged ? [...part.keys, ...shown] : shown)].slice(0, 6);
  const found = result.states.map((state) =>
    keys.map((key) => `${key}: ${heldText(model.heldAt(state, key))}`).join(', '),
  );
  const orders = `of the ${prefix.length} preceding operations`;
  const why = `every order ${orders} leaves ${[...new Set(found)].join(' or ') || 'nothing'}`;
  const seen = blocked.outcome === 'unknown' ? ', and it was observed' : '';
  const finding = `${describe(blocked)}${seen}, but ${why}`;
  return {
    ok: false,
    kind: 'illegal',
    finding,
    operation: blocked,
    around: aroundOf(blocked, history, open),
    prefix,
    steps,
  };
}

// A linearizability checker: could a single store that runs one operation at a time have produced the clients' results?
//
// The input is a history (history.ts). The verdict is either success, or a one-line violation with the related
// operations. The checker is deterministic, and imports only files of this directory. It works in four steps:
//
// 1. Check the revisions in one pass (revisions.ts).
// 2. Derive constraints on writes with unknown outcome, and drop the irrelevant ones (unknown.ts).
// 3. Divide the history into partitions that share no key (partition.ts).
// 4. Search for a legal order of each partition's tasks, the operations to be ordered (search.ts), using a model of the
//    store (model.ts).
//
// shards.ts extends this to sharded histories, and callback.ts to callback transactions. For examples, see
// test/unit/simulation/linearizability.test.ts.
//
// The store is assumed to be empty at the start. To model existing data, prepend completed puts from a separate client.
import type { History, Operation } from './history.js';
import { orderByKey } from './key-order.js';
import { Model } from './model.js';
import { type Partition, partitionTasks } from './partition.js';
import { describe, describeCall, describeModelEntry, relatedOperations } from './report.js';
import { checkRevisions, type RevisionViolation } from './revisions.js';
import { type SearchResult, search } from './search.js';
import { allKeys, keysOf, observationsOf, type Task, tasksOf } from './tasks.js';
import { analyzeUnknownWrites } from './unknown.js';

export {
  type Change,
  type Condition,
  type History,
  HistoryRecorder,
  type Input,
  type ObservedEntry,
  type Operation,
  type Output,
  parseHistory,
} from './history.js';
export { describe } from './report.js';

export interface CheckOptions {
  /**
   * The maximum number of search steps over all partitions. A search step tests one operation against the model.
   * Exceeding the limit gives an `unfinished` verdict.
   */
  readonly stepsMax?: number;
  /**
   * Whether to check session guarantees: a stale read must be at least as new as every revision that its client
   * observed earlier. Default: false.
   */
  readonly sessions?: boolean;
  /**
   * Whether revisions increase across all keys (`global`, the default) or only per key (`per-key`). `per-key` skips the
   * checks of revisions.ts, and so leaves stale reads unchecked; use shards.ts for a complete check.
   */
  readonly revisions?: 'global' | 'per-key';
}

export interface Failure {
  readonly ok: false;
  /** `unfinished` means that the step limit was reached without a result. Use a shorter history or a higher limit. */
  readonly kind: 'illegal' | 'unfinished';
  /** A one-line description. */
  readonly violation: string;
  /** The operation that cannot be explained, or null if none was identified. */
  readonly operation: Operation | null;
  /** The operations that help to understand the violation, in call order. */
  readonly related: readonly Operation[];
  /**
   * The longest legal order of operations that the search found before it got stuck. Empty if the revision checks found
   * the violation.
   */
  readonly prefix: readonly Operation[];
  readonly steps: number;
}

export type Verdict = { readonly ok: true; readonly steps: number; readonly partitions: number } | Failure;

/** About three times the four million steps that the most expensive of 10,000 simulated histories took. */
export const STEPS_MAX_DEFAULT = 12_000_000;
/** The step limit of each repeated search in `explainIllegal`. */
const EXPLAIN_STEPS_MAX = 200_000;

/**
 * Checks a history. A step costs about 2 µs, and a history without unknown outcomes takes about two steps per
 * operation.
 */
export function checkHistory(history: History, options: CheckOptions = {}): Verdict {
  const keys = allKeys(history);
  const tasks = tasksOf(history);
  const analysis = analyzeUnknownWrites(tasks, keys);
  // Without global revisions, `orderByKey` adds ordering constraints to the tasks from the revisions of each key.
  const hasGlobalRevisions = options.revisions !== 'per-key';
  if (hasGlobalRevisions) {
    const revisionViolation = checkRevisions(history, tasks, keys, { sessions: options.sessions ?? false });
    if (revisionViolation !== null) return revisionFailure(revisionViolation, history);
  } else orderByKey(analysis.tasks);
  const stepsMax = options.stepsMax ?? STEPS_MAX_DEFAULT;
  const partitions = partitionTasks(analysis.tasks);
  let steps = 0;
  for (const partition of partitions) {
    const model = new Model(partition.keys, partition.tasks, analysis.canonicalize, hasGlobalRevisions);
    const result = search(model, partition, stepsMax - steps);
    steps += result.steps;
    if (result.outcome === 'unfinished') return unfinishedFailure(partition, result, steps);
    if (result.outcome === 'illegal') return explainIllegal(partition, model, result, history, steps);
  }
  return { ok: true, steps, partitions: partitions.length };
}

/** Formats a verdict: the violation, the related operations, and the end of the longest legal prefix. */
export function explain(verdict: Verdict): string {
  if (verdict.ok) return `linearizable (${verdict.partitions} partitions, ${verdict.steps} steps)`;
  const lines = [
    verdict.violation,
    ...verdict.related.map((op) => `${op === verdict.operation ? '  > ' : '    '}${describe(op)}`),
  ];
  const last = verdict.prefix.at(-1);
  if (last !== undefined)
    lines.push(`  the longest legal prefix has ${verdict.prefix.length} operations and ends with: ${describe(last)}`);
  return lines.join('\n');
}

function revisionFailure({ violation, operation }: RevisionViolation, history: History): Failure {
  const related = relatedOperations(operation, history, /* candidates */ []);
  return { ok: false, kind: 'illegal', violation, operation, related, prefix: [], steps: 0 };
}

function unfinishedFailure(partition: Partition, result: SearchResult, steps: number): Failure {
  const keyList =
    partition.keys.slice(0, 3).join(', ') +
    (partition.keys.length > 3 ? ` and ${partition.keys.length - 3} more keys` : '');
  const blockedText = result.blocked === null ? '' : `; the search did not get past ${describeCall(result.blocked)}`;
  const violation = `unfinished after ${steps} steps: ${partition.tasks.length} operations on ${keyList}${blockedText}`;
  const { blocked: operation, prefix } = result;
  const related =
    operation === null ? [] : relatedOperations(operation, result.candidates.concat(operation), result.candidates);
  return { ok: false, kind: 'unfinished', violation, operation, related, prefix, steps };
}

/**
 * Builds the report for an illegal partition. The constraints from unknown.ts stop the search early, often far from the
 * cause of the violation. For a better explanation, the search is repeated on the original tasks. If that takes too
 * long, it is repeated on the tasks that unknown.ts kept, but without their ordering constraints.
 */
function explainIllegal(
  partition: Partition,
  model: Model,
  result: SearchResult,
  history: History,
  steps: number,
): Failure {
  const partitionWithoutAnalysis = partitionTasks(tasksOf(history)).find((item) =>
    item.tasks.some((task) => task.op === result.blocked),
  );
  const tasksWithoutConstraints = partition.tasks.map((task) => ({
    ...task,
    predecessors: new Set<Task>(),
    uniqueValuesSeen: [],
  }));
  let totalSteps = steps;
  for (const retryPartition of [partitionWithoutAnalysis, { ...partition, tasks: tasksWithoutConstraints }]) {
    if (retryPartition === undefined) continue;
    const retryModel = new Model(
      retryPartition.keys,
      retryPartition.tasks,
      /* canonicalize */ (_, value) => value,
      model.hasGlobalRevisions,
    );
    const retryResult = search(retryModel, retryPartition, EXPLAIN_STEPS_MAX);
    totalSteps += retryResult.steps;
    if (retryResult.outcome === 'illegal')
      return searchFailure(retryPartition, retryModel, retryResult, history, totalSteps);
  }
  return searchFailure(partition, model, result, history, totalSteps);
}

function searchFailure(
  partition: Partition,
  model: Model,
  result: SearchResult,
  history: History,
  steps: number,
): Failure {
  // `blocked` is the operation that had to come next but contradicts the model. `candidates` are all operations that
  // were eligible to come next.
  const { blocked, prefix, candidates } = result;
  if (blocked === null) throw new Error('the search reported an illegal partition without a blocked operation');
  const { input } = blocked;
  const isRangeOperation = input.op === 'scan' || input.op === 'deleteRange';
  const involvedKeys = [...keysOf(input), ...[...observationsOf(blocked)].map((item) => item.key)];
  // To stay readable, the report shows at most six keys, in a few of the states that the longest legal orders lead to.
  const keys = [...new Set(isRangeOperation ? [...partition.keys, ...involvedKeys] : involvedKeys)].slice(0, 6);
  const stateTexts = result.states.map((state) =>
    keys.map((key) => `${key}: ${describeModelEntry(model.entryAt(state, key))}`).join(', '),
  );
  const prefixText = `of the ${prefix.length} preceding operations`;
  const reason = `every order ${prefixText} leaves ${[...new Set(stateTexts)].join(' or ') || 'nothing'}`;
  // A write with unknown outcome need not be ordered at all, unless another operation saw its effect.
  const observedText = blocked.outcome === 'unknown' ? ', and it was observed' : '';
  const violation = `${describe(blocked)}${observedText}, but ${reason}`;
  return {
    ok: false,
    kind: 'illegal',
    violation,
    operation: blocked,
    related: relatedOperations(blocked, history, candidates),
    prefix,
    steps,
  };
}

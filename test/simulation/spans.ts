// Counts the cross-shard operations of a run, to show that the simulator exercises them.
import { COMMAND } from '../../ts/proto/command-batch.js';
import type { Applied } from './fates.js';
import { isBackup } from './http-requests.js';
import { isWide } from './ledger.js';
import type { Input } from './linearizability/history.js';
import { keysOf } from './linearizability/tasks.js';

export const SPANS = [
  'transactions',
  'transactions over HTTP',
  'getMany',
  'snapshot scans',
  'backups',
  'wide commands',
  'loans',
  'loans not used',
] as const;
export type Span = (typeof SPANS)[number];
export type Spans = Partial<Record<Span, number>>;

export function count(spans: Spans, span: Span, by = 1): void {
  spans[span] = (spans[span] ?? 0) + by;
}

/** Counts a successful call if its keys are in more than one shard. */
export function countCall(spans: Spans, input: Input, isHttp: boolean, groupOf: (key: string) => number): void {
  const keys = input.op === 'scan' ? [input.first ?? '', input.end ?? ''] : keysOf(input);
  if (keys.length < 2 || new Set(keys.map(groupOf)).size < 2) return;
  if (input.op === 'transact') count(spans, isHttp ? 'transactions over HTTP' : 'transactions');
  else if (input.op === 'get') count(spans, isHttp && isBackup(input) ? 'backups' : 'getMany');
  else if (input.op === 'scan' && input.snapshot === true) count(spans, 'snapshot scans');
}

export function countLog(spans: Spans, log: readonly Applied[]): void {
  const many = (wanted: number): number => log.filter(({ kind }) => kind === wanted).length;
  count(spans, 'wide commands', log.filter(isWide).length);
  count(spans, 'loans', many(COMMAND.prepare));
  count(spans, 'loans not used', many(COMMAND.prepare) - many(COMMAND.import));
}

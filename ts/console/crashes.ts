// Adds recent crashes to the doctor's diagnosis. The doctor sees only the current status, in which a node that has
// crashed and restarted looks healthy.
import { formatCount, formatDuration, formatIdList } from '../base/format.js';
import type { Diagnosis } from '../doctor/diagnose.js';
import type { ClusterEvent } from '../proto/events.js';

const RECENT_MS = 15 * 60_000;

/** `crashes` is undefined if the event log could not be read. `nowMs` is the cluster's time, not the browser's. */
export function withRecentCrashes(
  diagnosis: Diagnosis,
  crashes: readonly ClusterEvent[] | undefined,
  nowMs: number,
): Diagnosis {
  const { state, checks, findings } = diagnosis;
  const name = 'crashes';
  if (crashes === undefined)
    return { state, findings, checks: [...checks, { name, state: 'unknown', observed: 'no data' }] };
  const recent = crashes.filter(({ timeMs }) => nowMs - timeMs < RECENT_MS);
  const total = recent.reduce((sum, { count = 1 }) => sum + count, 0);
  const observed = `${formatCount(total, 'crash', 'crashes')} in the last ${formatDuration(RECENT_MS)}`;
  if (total === 0) return { state, findings, checks: [...checks, { name, state: 'ok', observed }] };
  const nodes = [...new Set(recent.flatMap(({ node }) => node ?? []))].sort((a, b) => a - b);
  const finding = {
    check: name,
    code: 'recent-crash',
    severity: 'warning',
    summary: observed,
    explanation: `The event log shows that ${formatIdList('node', nodes)} restarted after an unclean shutdown.`,
    remedy:
      "Look for the cause in the node's log, and in `dmesg` for a lack of memory. `eraft events` shows the times.",
  } as const;
  // The finding goes after the current problems, which are more urgent, and before the notes.
  const problemCount = findings.filter(({ severity }) => severity !== 'note').length;
  return {
    state: state === 'ok' ? 'warning' : state,
    checks: [...checks, { name, state: 'warning', observed }],
    findings: findings.toSpliced(problemCount, 0, finding),
  };
}

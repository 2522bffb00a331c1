// The doctor's check for crash loops, memory and overload. The thresholds are those of deploy/prometheus/alerts.yml.
import { formatBytes } from '../base/format.js';
import type { Check, CheckInput, Finding } from './finding.js';

const CRASH_LOOP_RESTARTS = 3;
const OVERLOADS_PER_MINUTE_MAX = 60;
const MEMORY_LIMIT_RATIO_MAX = 0.9;
const MEMORY_BUDGET_RATIO_MAX = 2;

export const checkProcesses: Check = function* ({ status, reachableNodes, nodesWithVitals }) {
  for (const node of nodesWithVitals) yield* checkMemory(node);
  for (const { id, recentOverloads = 0, recentEvictions = 0 } of reachableNodes) {
    if (recentEvictions > 0)
      yield {
        code: 'clients-evicted',
        severity: 'warning',
        summary: `node ${id} has disconnected ${recentEvictions} of its clients in 10 minutes`,
        explanation: 'a memory pool was full. See `eraft_pool_evictions_total`.',
        remedy: 'Look for slow clients, or raise `--memory-bytes`.',
      };
    if (recentOverloads <= OVERLOADS_PER_MINUTE_MAX) continue;
    yield {
      code: 'overloaded',
      severity: 'warning',
      summary: `node ${id} has rejected ${recentOverloads} requests in the last minute`,
      explanation: 'they exceeded a limit, named in their errors.',
      remedy: 'Reduce the concurrency of the clients, raise that limit, or spread the load over more shards and nodes.',
    };
  }
  const peerReports = reachableNodes.flatMap(({ peers = [] }) => peers);
  for (const { id } of status.nodes) {
    const restarts = Math.max(...peerReports.filter((peer) => peer.id === id).map((peer) => peer.recentRestarts ?? 0));
    if (restarts < CRASH_LOOP_RESTARTS) continue;
    yield {
      code: 'crash-loop',
      severity: 'warning',
      summary: `node ${id} has restarted ${restarts} times in 20 minutes`,
      explanation: 'unless you restarted it, the process keeps failing or being killed.',
      remedy:
        'Read the end of its log before a restart. If there is no error, look for an out-of-memory kill in `dmesg`, or a failing liveness probe.',
    };
  }
  const sizes = nodesWithVitals.flatMap(({ vitals }) => vitals.memoryBytes ?? []);
  return sizes.length === 0 ? undefined : `the largest uses ${formatBytes(Math.max(...sizes))} of memory`;
};

function* checkMemory({ id, vitals }: CheckInput['nodesWithVitals'][number]): Generator<Finding> {
  const { memoryBytes: used = 0, memoryBudgetBytes: budget, memoryLimitBytes: limit } = vitals;
  if (limit !== undefined && used > MEMORY_LIMIT_RATIO_MAX * limit) {
    yield {
      code: 'memory-low',
      severity: 'warning',
      summary: `node ${id} uses ${formatBytes(used)} of the ${formatBytes(limit)} of memory that it can get`,
      explanation: 'the kernel kills the process at the limit.',
      remedy: 'Give the node more memory, or lower `--memory-bytes` to half of the limit.',
    };
  } else if (budget !== undefined && used > MEMORY_BUDGET_RATIO_MAX * budget) {
    yield {
      code: 'memory-over-budget',
      severity: 'note',
      summary: `node ${id} uses ${formatBytes(used)} of memory, with a budget of ${formatBytes(budget)}`,
      explanation: 'this is expected only if the process also runs your application.',
      remedy: 'If the memory of `eraft serve` keeps growing, restart the node and report a bug.',
    };
  }
}

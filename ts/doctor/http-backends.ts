// Describes which HTTP backend each node uses and why, for `eraft status` and `eraft doctor`.
import { formatIdList } from '../base/format.js';
import type { NodeStatus } from '../proto/status.js';
import type { Check } from './finding.js';

/** Returns one description for each set of nodes that use the same backend for the same reason. */
export function describeHttpBackends(nodes: readonly NodeStatus[]): string[] {
  const backends = nodes.flatMap(({ id, httpBackend }) => (httpBackend ? [{ ...httpBackend, id }] : []));
  const descriptions = backends
    .sort((a, b) => a.id - b.id)
    .map(({ kind, reason }) => {
      const ids = backends.filter((other) => other.kind === kind && other.reason === reason).map(({ id }) => id);
      return `${kind === 'uws' ? 'uWebSockets.js' : kind} on ${formatIdList('node', ids)}, because ${reason}`;
    });
  return [...new Set(descriptions)];
}

export const checkHttpBackends: Check = function* ({ reachableNodes }) {
  if (new Set(reachableNodes.flatMap(({ httpBackend }) => httpBackend?.kind ?? [])).size > 1) {
    yield {
      code: 'servers-differ',
      severity: 'note',
      summary: 'the nodes use different web servers',
      explanation: 'they differ in their CPU time per request, and in some limits of HTTP.',
      remedy: 'See why a node uses ws in `eraft status`. Fix and restart it, or set `--server ws` on all nodes.',
    };
  }
  return describeHttpBackends(reachableNodes).join('; ') || undefined;
};

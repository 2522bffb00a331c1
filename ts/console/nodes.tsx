// The table of nodes in the web console's Overview. Roles are those in the meta group.
import { formatBytes, formatCount, formatDuration } from '../base/format.js';
import { assessGroups, isParticipating } from '../doctor/group-health.js';
import { LAG_ENTRIES_MAX } from '../doctor/groups.js';
import type { ClusterStatus, NodeStatus } from '../proto/status.js';
import type { FollowerLag } from '../proto/vitals.js';
import {
  ActionButton,
  cancelRemovalAction,
  removeNodeAction,
  type StartAction,
  transferLeadershipAction,
} from './actions.js';
import { TableHead } from './components.js';
import type { Usage } from './usage.js';

const STAT_COLUMNS: Readonly<Record<string, (node: NodeStatus, usage: Usage) => string | undefined>> = {
  Shards: ({ shardReplicas, shardsLed }) => `${shardReplicas}, leads ${shardsLed}`,
  CPU: ({ id }, { cpuPercent }) => (cpuPercent.get(id) === undefined ? undefined : `${cpuPercent.get(id)}%`),
  Memory: ({ vitals }) => vitals && formatBytes(vitals.memoryBytes),
  Log: ({ logBytes }) => formatBytes(logBytes),
  Store: ({ storeBytes }) => formatBytes(storeBytes),
  'Disk sync': ({ vitals }) => vitals && formatDuration(vitals.syncMs),
  Uptime: ({ vitals }) => vitals && formatDuration(vitals.uptimeMs),
  Version: ({ version }) => version,
};

export interface ClusterViewProps {
  readonly status: ClusterStatus;
  readonly usage: Usage;
  readonly startAction: StartAction;
}

export function NodeTable({ status, usage, startAction }: ClusterViewProps) {
  const { nodes, learners = [] } = status;
  const { metaGroup } = assessGroups(status);
  // Each leader reports how far its followers lag.
  const lags = nodes.flatMap(({ vitals }) => vitals?.lags ?? []);
  const showActions = startAction !== undefined && nodes.length > 1;
  const renderRow = (node: NodeStatus) => {
    const { id, address, reachable, role } = node;
    const isVoter = !learners.includes(id);
    const removal = status.decommissioning?.find((other) => other.node === id);
    const [name, tone] = roleBadge(node, isVoter);
    return (
      <tr key={id}>
        <th scope="row">
          Node {id} <span class="muted address">{address}</span>
        </th>
        <td data-name="Role">
          <span class={`badge ${tone}`}>{name}</span>
          {removal && (
            <span class="badge warning" title={removal.progress}>
              decommissioning
            </span>
          )}
        </td>
        <td data-name="Lag">
          {isParticipating(node) && metaGroup.leader !== null && (
            <LagBadge lags={lags.filter((lag) => lag.node === id)} />
          )}
        </td>
        {Object.entries(STAT_COLUMNS).map(([column, format]) => (
          <td key={column} data-name={column}>
            {reachable && format(node, usage)}
          </td>
        ))}
        {showActions && (
          <td class="actions">
            <ActionButton
              startAction={startAction}
              action={removal ? cancelRemovalAction(id) : removeNodeAction(id, isVoter ? learners : [])}
            />
            {isVoter && role === 'follower' && (
              <ActionButton startAction={startAction} action={transferLeadershipAction(id)} />
            )}
          </td>
        )}
      </tr>
    );
  };
  return (
    <section aria-label="Nodes">
      <div class="row title">
        <h2>Nodes</h2>
      </div>
      <div class="card">
        <table class="wide">
          <TableHead
            names={['Node', 'Role', 'Lag', ...Object.keys(STAT_COLUMNS), ...(showActions ? ['Actions'] : [])]}
          />
          <tbody>{nodes.map(renderRow)}</tbody>
        </table>
      </div>
    </section>
  );
}

/** Returns the text of the badge, and the CSS class that sets its colour. */
function roleBadge(node: NodeStatus, isVoter: boolean): readonly [name: string, tone: string] {
  if (!isParticipating(node)) return [node.role, 'critical'];
  if (node.role === 'leader') return ['leader', 'note'];
  // The class `unknown` is used only for its neutral grey.
  if (node.role === 'follower') return [isVoter ? 'follower' : 'learner', 'unknown'];
  return ['candidate', 'warning'];
}

/** Shows the largest of the given replication lags. */
export function LagBadge({ lags }: { lags: readonly FollowerLag[] }) {
  if (lags.some(({ snapshot }) => snapshot)) return <span class="badge warning">receiving snapshot</span>;
  const entries = Math.max(0, ...lags.map((lag) => lag.entries));
  return (
    <span class={entries > LAG_ENTRIES_MAX ? 'badge warning' : 'lag'}>
      {entries === 0 ? 'none' : formatCount(entries, 'entry', 'entries')}
    </span>
  );
}

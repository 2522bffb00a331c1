// The table of nodes in the Overview.
import { amount, counted, duration } from '../ts/base/words.js';
import { LAG_ENTRIES_MAX } from '../ts/doctor/groups.js';
import { assessGroups, isParticipating } from '../ts/doctor/standing.js';
import type { ClusterStatus, ReplicaStatus } from '../ts/proto/status.js';
import type { Lag } from '../ts/proto/vitals.js';
import { type Act, ActionButton, leadCluster, removeNode } from './actions.js';
import { Head } from './parts.js';

const FACTS: Readonly<Record<string, (node: ReplicaStatus) => string | undefined>> = {
  Shards: ({ shardsHeld, shardsLed }) => `${shardsHeld}, leads ${shardsLed}`,
  Log: ({ logBytes }) => amount(logBytes),
  Store: ({ storeBytes }) => amount(storeBytes),
  'Disk sync': ({ vitals }) => vitals && duration(vitals.syncMs),
  'Uptime': ({ vitals }) => vitals && duration(vitals.uptimeMs),
  Version: ({ version }) => version,
};

export function Nodes({ status, act }: { status: ClusterStatus; act: Act }) {
  const { replicas, learners = [] } = status;
  const { metaGroup: first } = assessGroups(status);
  const lags = replicas.flatMap(({ vitals }) => vitals?.lags ?? []);
  const canAct = act !== undefined && replicas.length > 1;
  const row = (node: ReplicaStatus) => {
    const { id, address, reachable, role } = node;
    const votes = !learners.includes(id);
    const [name, tone] = roleOf(node, votes);
    return (
      <tr key={id}>
        <th scope="row">
          Node {id} <span class="muted address">{address}</span>
        </th>
        <td data-name="Role">
          <span class={`badge ${tone}`}>{name}</span>
        </td>
        <td data-name="Lag">
          {isParticipating(node) && first.leader !== null && <Lagging lags={lags.filter((lag) => lag.node === id)} />}
        </td>
        {Object.entries(FACTS).map(([fact, of]) => (
          <td key={fact} data-name={fact}>
            {reachable && of(node)}
          </td>
        ))}
        {canAct && (
          <td class="actions">
            <ActionButton act={act} action={removeNode(id, votes ? learners : [])} />
            {votes && role === 'follower' && <ActionButton act={act} action={leadCluster(id)} />}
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
        <table>
          <Head names={['Node', 'Role', 'Lag', ...Object.keys(FACTS), ...(canAct ? ['Actions'] : [])]} />
          <tbody>{replicas.map(row)}</tbody>
        </table>
      </div>
    </section>
  );
}

function roleOf(node: ReplicaStatus, votes: boolean): readonly [name: string, tone: string] {
  if (!isParticipating(node)) return [node.role, 'critical'];
  if (node.role === 'leader') return ['leader', 'note'];
  if (node.role === 'follower') return [votes ? 'follower' : 'learner', 'unknown'];
  return ['candidate', 'warning'];
}

/** Shows the largest of the given replication lags. */
export function Lagging({ lags }: { lags: readonly Lag[] }) {
  if (lags.some(({ snapshot }) => snapshot)) return <span class="badge warning">receiving snapshot</span>;
  const entries = Math.max(0, ...lags.map((lag) => lag.entries));
  return (
    <span class={entries > LAG_ENTRIES_MAX ? 'badge warning' : 'lag'}>
      {entries === 0 ? 'none' : counted(entries, 'entry', 'entries')}
    </span>
  );
}

// The web console's health summary and list of checks. The findings are those of `eraft doctor`, and recent crashes.
// The leader that is shown is that of the meta group.
import { formatCount } from '../base/format.js';
import type { Diagnosis } from '../doctor/diagnose.js';
import { assessGroups, isParticipating } from '../doctor/group-health.js';
import type { ClusterStatus } from '../proto/status.js';
import type { ClusterSnapshot } from './cluster-state.js';
import { Facts, Icon, TextWithCode } from './components.js';

export const HEALTH_LABELS = { ok: 'Healthy', warning: 'Needs attention', critical: 'Critical' };
/** The diagram is omitted for larger clusters, which would not fit. */
const RING_NODES_MAX = 12;

export function Health({ status, diagnosis: { state, findings } }: { status: ClusterStatus; diagnosis: Diagnosis }) {
  const { metaGroup, shards } = assessGroups(status);
  const worst = state === 'ok' ? undefined : findings[0];
  const facts = {
    Leader: metaGroup.leader === null ? 'none' : `Node ${metaGroup.leader}`,
    'Nodes up': `${status.nodes.filter(isParticipating).length} of ${status.nodes.length}`,
    'Shards available': `${shards.filter(({ leader }) => leader !== null).length} of ${shards.length}`,
    'Reported by': `Node ${status.answeredBy}`,
    Cluster: status.clusterId?.slice(0, 8) ?? 'not formed',
  };
  return (
    <section class={`card health ${state}`} aria-label="Health">
      <div class="verdict">
        <div>
          <h1>
            <Icon name={state} />
            {worst?.summary ?? 'The cluster is healthy'}
          </h1>
          <p class="muted">{worst?.explanation ?? 'All nodes are active, and all keys can be read and written.'}</p>
          {worst && (
            <p class="notice">
              <strong>Do this first: </strong>
              <TextWithCode text={worst.remedy} />
            </p>
          )}
          <Facts facts={facts} />
        </div>
        {status.nodes.length <= RING_NODES_MAX && <NodeRing status={status} leader={metaGroup.leader} />}
      </div>
      <ul class="findings">
        {findings.slice(worst ? 1 : 0).map(({ severity, summary, explanation, remedy }) => (
          <li key={summary}>
            <Icon name={severity} />
            <div>
              <p>
                <strong>{summary}.</strong> <span class="muted">{explanation}</span>
              </p>
              <p>
                <TextWithCode text={remedy} />
              </p>
            </div>
          </li>
        ))}
      </ul>
    </section>
  );
}

/** Draws the nodes in a circle, with a line for each connection between them. */
function NodeRing({ status: { nodes }, leader }: { status: ClusterStatus; leader: number | null }) {
  const radius = nodes.length === 1 ? 0 : 56;
  const positions = nodes.map((node, i) => {
    const angle = (2 * Math.PI * i) / nodes.length;
    return { node, x: radius * Math.sin(angle), y: -radius * Math.cos(angle) };
  });
  const links = positions.flatMap((a, i) =>
    positions.slice(0, i).map((b) => {
      const isUp = b.node.reachable && a.node.peers?.some(({ id, connected }) => id === b.node.id && connected);
      return (
        <line key={`${a.node.id}-${b.node.id}`} x1={a.x} y1={a.y} x2={b.x} y2={b.y} class={isUp ? '' : 'unavailable'} />
      );
    }),
  );
  return (
    <svg
      class="ring"
      viewBox="-76 -76 152 152"
      role="img"
      aria-label={`${formatCount(nodes.length, 'node')} and their links`}
    >
      {links}
      {positions.map(({ node, x, y }) => (
        <g key={node.id} class={isParticipating(node) ? '' : 'unavailable'} data-leads={node.id === leader}>
          <circle cx={x} cy={y} r={nodes.length > 8 ? 12 : 16} />
          <text x={x} y={y}>
            {node.id}
          </text>
        </g>
      ))}
    </svg>
  );
}

export function Checks({ diagnosis }: { diagnosis: Diagnosis }) {
  return (
    <section aria-label="Checks">
      <div class="row title">
        <h2>Checks</h2>
        <span class="muted">
          In a terminal: <code>eraft doctor</code>
        </span>
      </div>
      <ul class="card checks">
        {diagnosis.checks.map(({ name, state, observed }) => (
          <li key={name}>
            <Icon name={state} />
            <div>
              <strong>{name}</strong>
              <p class="muted">{observed}</p>
            </div>
          </li>
        ))}
      </ul>
    </section>
  );
}

export function ConnectionLost({ error, snapshot }: { error: string; snapshot: ClusterSnapshot | undefined }) {
  const otherNodes =
    snapshot?.status.nodes.filter(({ id, address }) => id !== snapshot.status.answeredBy && address !== undefined) ??
    [];
  return (
    <section class="card health critical" role="alert">
      <div class="verdict">
        <div>
          <h1>
            <Icon name="critical" />
            No contact with {snapshot ? `node ${snapshot.status.answeredBy}` : 'this node'}
          </h1>
          <p class="muted">
            {error} The console keeps retrying.{' '}
            {snapshot && `The data below is from ${snapshot.fetchedAt.toLocaleTimeString()}.`}
          </p>
          <p class="notice">
            <strong>Do this first: </strong>Run <code>eraft doctor</code>
            {otherNodes.length > 0 ? ', or open the console of' : '.'}
            {otherNodes.map(({ id, address }) => (
              <a key={id} href={`${location.protocol}//${address}/`}>
                node {id}
              </a>
            ))}
          </p>
        </div>
      </div>
    </section>
  );
}

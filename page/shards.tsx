// The Shards view: a table of all shards with their replicas, health and actions.
import { useState } from 'preact/hooks';
import { amount, counted, named } from '../ts/base/words.js';
import { idsOf } from '../ts/doctor/finding.js';
import { formatShardOrigin, blockedTransactionWarnings, unsplitShardWarnings } from '../ts/doctor/splits.js';
import { type GroupHealth, assessGroups } from '../ts/doctor/standing.js';
import type { ClusterStatus } from '../ts/proto/status.js';
import { type Act, ActionButton, leadShard, moveShard, releaseShard, split } from './actions.js';
import { preview } from './bytes.js';
import { Lagging } from './nodes.js';
import { Head, Pager } from './parts.js';

const PAGE_SHARDS = 50;
/** Up to this many nodes, empty placeholders keep each node in the same position in every row. */
const COLUMNS_MAX = 9;
const PARTS = { leader: 'leads', follower: 'follows', learner: 'is receiving a copy', unavailable: 'is unavailable' };
const STATES = {
  well: ['available', 'ok'],
  exposed: ['replica missing', 'warning'],
  leaderless: ['no leader', 'critical'],
  down: ['no quorum', 'critical'],
} as const;

export function Shards({ status, act }: { status: ClusterStatus; act: Act }) {
  const [wantedPage, setPage] = useState(0);
  const [isFiltered, setFiltered] = useState(false);
  const { shards } = assessGroups(status);
  const listed = shards.filter(({ state, learners }) => !isFiltered || state !== 'well' || learners.length > 0);
  const page = wantedPage * PAGE_SHARDS < listed.length ? wantedPage : 0;
  const actOnShard = status.shards && act;
  const count = status.shardCount ?? 1;
  return (
    <section aria-label="Shards">
      <div class="row title">
        <h1>{counted(count, 'shard')}</h1>
        <label class="checkbox">
          <input type="checkbox" onChange={({ currentTarget }) => setFiltered(currentTarget.checked)} />
          Only moving or unhealthy
        </label>
        {act && (
          <button type="button" class="primary" onClick={() => act(split())}>
            Split a shard
          </button>
        )}
      </div>
      {count > shards.length && (
        <p class="notice note">
          Showing the first {shards.length}. <code>eraft shard list</code> shows all.
        </p>
      )}
      {status.replicas.map(
        ({ id, vitals, problem }) =>
          vitals?.receiving && (
            <p key={id} class="notice note">
              Node {id}: {problem}
            </p>
          ),
      )}
      {[...unsplitShardWarnings(status), ...blockedTransactionWarnings(status)].map((line) => (
        <p key={line} class="notice note">
          {line.charAt(0).toUpperCase() + line.slice(1)}.
        </p>
      ))}
      <div class="card">
        <table>
          <Head
            names={['Shard', 'Start key', 'Nodes', 'State', 'Lag', 'Size', 'Split', ...(actOnShard ? ['Actions'] : [])]}
          />
          <tbody>
            {listed.slice(page * PAGE_SHARDS, (page + 1) * PAGE_SHARDS).map((shard) => (
              <Row key={shard.id} shard={shard} status={status} act={actOnShard} />
            ))}
          </tbody>
        </table>
        {listed.length === 0 && <p class="empty">No shard is moving or unhealthy.</p>}
        <Pager page={page} hasMore={(page + 1) * PAGE_SHARDS < listed.length} onPage={setPage} />
      </div>
      <p class="row muted legend">
        {Object.entries(PARTS).map(([part, name]) => (
          <span key={part}>
            <span class={`replica ${part}`} /> {name}
          </span>
        ))}
      </p>
    </section>
  );
}

function Row({ shard, status, act }: { shard: GroupHealth; status: ClusterStatus; act: Act }) {
  const { id, start, state, learners, leader, lags, bytes, origin } = shard;
  const all = idsOf(status.replicas);
  const [name, tone] = STATES[state];
  const seat = (node: number) => {
    const part = partOf(node, shard);
    if (part === undefined) return all.length <= COLUMNS_MAX && <span key={node} class="replica" />;
    return (
      <span key={node} class={`replica ${part}`} role="img" aria-label={`node ${node} ${PARTS[part]}`}>
        {node}
      </span>
    );
  };
  return (
    <tr>
      <th scope="row">Shard {id}</th>
      <td data-name="Start key" class="start">
        {start === '' ? <span class="muted">(first)</span> : <bdi class="data">{preview(start)}</bdi>}
      </td>
      <td data-name="Nodes" class="replicas">
        {all.map(seat)}
      </td>
      <td data-name="State">
        <span class={`badge ${tone}`}>{name}</span>{' '}
        {status.shards && learners.length > 0 && <span class="badge note">moving to {named('node', learners)}</span>}
      </td>
      <td data-name="Lag">{leader !== null && <Lagging lags={lags} />}</td>
      <td data-name="Size">{bytes > 0 && amount(bytes)}</td>
      <td data-name="Split">{origin && formatShardOrigin(origin)}</td>
      {act && (
        <td class="actions">
          {[moveShard(shard, all), leadShard(shard), releaseShard(shard)].map((action) => (
            <ActionButton key={action.verb} act={act} action={action} />
          ))}
        </td>
      )}
    </tr>
  );
}

function partOf(node: number, { leader, nodes, learners, missing }: GroupHealth): keyof typeof PARTS | undefined {
  if (missing.includes(node)) return 'unavailable';
  if (node === leader) return 'leader';
  if (nodes.includes(node)) return 'follower';
  return learners.includes(node) ? 'learner' : undefined;
}

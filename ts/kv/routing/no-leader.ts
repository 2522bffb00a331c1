import type { RaftDriver } from '../../host/group.js';
import type { MultiRaft } from '../../host/host.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { Network } from '../../transport/network.js';
import type { Pending } from '../pending.js';

interface Around {
  readonly host: MultiRaft<Pending>;
  readonly network: Network;
  readonly replica: ReplicaId;
}

/**
 * Explains why this node knows no leader for a group, for use in timeout errors. Returns undefined if a leader is
 * known.
 */
export function whyNoLeader(
  around: Around,
  { id: group, raft }: Pick<RaftDriver<Pending>, 'id' | 'raft'>,
): string | undefined {
  const { host, network, replica } = around;
  const { leader, conf } = raft;
  if (leader !== 0) return undefined;
  if (host.problem !== '') return `this node has no leader: ${host.problem}`;
  const isThere = (id: ReplicaId): boolean => nodeOf(id) === replica || network.connected(nodeOf(id));
  const away = conf.electors.filter((id) => !isThere(id)).map(nodeOf);
  const missing = away.map((id) => named(id, around)).join(' and ');
  if (conf.verdict(isThere) !== 'won') {
    const { length } = conf.voters;
    const majority = Math.floor(length / 2) + 1;
    const isFirst = group === host.group.id;
    const what = isFirst ? 'there is no leader' : `shard ${group} has no leader`;
    const rescue =
      host.shardMap.find(group)?.system === true
        ? 'run eraft backup while the shards are still available, then eraft restore'
        : 'run eraft recover';
    const advice = isFirst
      ? `Start the unreachable nodes. Only if a majority is permanently lost, ${rescue}`
      : 'Start the unreachable nodes. Shards that still have a quorum are not affected';
    return `${what}: a quorum needs ${majority} of ${length} nodes, but this node cannot reach ${missing}. ${advice}`;
  }
  if (host.membership.state === 'blank' && away.length > 0) {
    return `there is no leader yet: a new cluster forms only when all its nodes are running, but this node cannot reach ${missing}`;
  }
  if (away.length === 0) return 'there is no leader yet: an election is in progress';
  return `this node has no leader: an election is in progress, or the leader is unreachable. This node cannot reach ${missing}`;
}

/** Like `explainNoLeader`, for a shard that has no local replica. Uses the shard map. */
export function whyNoneElsewhere(around: Around, group: number): string | undefined {
  const { leader = 0, nodes = [] } = around.host.shardMap.find(group) ?? {};
  if (leader !== 0) return undefined;
  const away = nodes.filter((id) => id !== around.replica && !around.network.connected(id));
  if (away.length === 0) return `this node does not know the leader of shard ${group}`;
  const missing = away.map((id) => named(id, around)).join(' and ');
  return `shard ${group} has no leader: this node cannot reach ${missing}. Start the unreachable nodes. Shards that still have a quorum are not affected`;
}

function named(id: ReplicaId, { host }: Around): string {
  const { ms, wasConnected } = host.disconnectedFor(id);
  const since = wasConnected ? `unreachable for ${Math.round(ms / 1_000)} s` : 'never reached since this node started';
  return `node ${id} (${host.peers.get(id)?.error?.reason ?? host.membership.addressOf(id)}; ${since})`;
}

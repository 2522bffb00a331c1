import type { Build } from '../../base/feature-level.js';
import type { ShardDescriptor } from '../../proto/control-messages.js';
import type { GroupConf } from '../../proto/group-conf.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { ConfState, ReplicaId } from '../../raft/messages.js';
import type { GroupMembers } from '../membership/group-members.js';

/**
 * The members of a shard's Raft group, as plain replica ids. Node identities, addresses and data loss are tracked once
 * per node, by the class `Membership`.
 */
export class ShardMembers implements GroupMembers {
  /** The id of the local replica. */
  readonly id: ReplicaId;
  /** The version of this software. */
  readonly build: Build;
  readonly meta = undefined;
  conf: GroupConf;
  confIndex: number;

  constructor(id: ReplicaId, build: Build, conf: GroupConf, confIndex: number) {
    this.id = id;
    this.build = build;
    this.conf = conf;
    this.confIndex = confIndex;
  }

  /** True if the committed configuration no longer includes this replica. */
  get isRemoved(): boolean {
    return !this.conf.members.has(this.id);
  }

  /**
   * Makes the committed configuration at `index` current, unless a later one already is. Returns the members whose
   * nodes must be disconnected, which is never necessary for a shard.
   */
  adopt(conf: GroupConf, index: number): readonly ReplicaId[] {
    if (index > this.confIndex) {
      this.conf = conf;
      this.confIndex = index;
    }
    return [];
  }
}

/**
 * Returns the id of the member on `node`, or zero if there is none. While a replica is being replaced, a node can have
 * two members. The newer one, which has the higher id, is then returned.
 */
export function replicaOnNode({ members }: Pick<GroupConf, 'members'>, node: number): ReplicaId {
  return Math.max(0, ...[...members.keys()].filter((id) => nodeOf(id) === node));
}

/**
 * Returns the nodes of a configuration, as a `ShardDescriptor` lists them. A joint configuration still needs a quorum
 * of its outgoing voters. Listing them with the learners marks the move as unfinished, and so keeps their nodes from
 * being removed from the cluster.
 */
export function nodesOfConf({ voters, outgoing, learners }: ConfState): Pick<ShardDescriptor, 'nodes' | 'learners'> {
  const nodes = voters.map(nodeOf);
  const outgoingNodes = outgoing.map(nodeOf).filter((node) => !nodes.includes(node));
  return { nodes, learners: [...new Set([...learners.map(nodeOf), ...outgoingNodes])] };
}

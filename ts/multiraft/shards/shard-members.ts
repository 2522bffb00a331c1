import type { Build } from '../../base/feature-level.js';
import { decodeGroupConf, type GroupConf } from '../../proto/group-conf.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { GroupMembers } from '../membership/group-members.js';
import type { KnownMembers } from '../membership/recovery-quorum.js';

const NO_BYTES = new Uint8Array(0);

/**
 * The members of a shard's Raft group. Shard members are plain replica ids: node identity, addresses and data loss are
 * tracked once per node, by `Membership`. That class implements the same interface, and the methods that are empty here
 * exist for its sake.
 */
export class ShardMembers implements GroupMembers {
  readonly id: ReplicaId;
  /** The version of this software. */
  readonly build: Build;
  /** The payload of a new leader's no-op entry, which shards do not use. */
  readonly noopPayload = NO_BYTES;
  #conf: GroupConf;
  #index: number;

  /** @param index - The log index of `conf`. */
  constructor(id: ReplicaId, build: Build, conf: GroupConf, index: number) {
    this.id = id;
    this.build = build;
    this.#conf = conf;
    this.#index = index;
  }

  get conf(): GroupConf {
    return this.#conf;
  }

  get index(): number {
    return this.#index;
  }

  get knownMembers(): KnownMembers {
    return { members: [...this.#conf.members.keys()], nextId: this.#conf.nextId };
  }

  /** True if the committed configuration no longer includes this replica. */
  get isRemoved(): boolean {
    return !this.#conf.members.has(this.id);
  }

  /**
   * Makes the committed configuration at `index` current, unless a later one already is. Returns the members to
   * disconnect, of which a shard never has any.
   */
  adopt(conf: GroupConf, index: number): readonly ReplicaId[] {
    if (index > this.#index) {
      this.#conf = conf;
      this.#index = index;
    }
    return [];
  }

  adoptSnapshotConf(conf: Uint8Array, index: number): void {
    this.adopt(decodeGroupConf(conf), index);
  }

  onBecomeLeader(): void {}

  /** Returns null, because shard members have no details, such as addresses, that a leader must keep up to date. */
  pendingUpdate(): GroupConf | null {
    return null;
  }

  onConfProposed(): void {}
}

/**
 * Returns the id of the member on `node`, or zero if there is none. While a replica is being replaced, a node can have
 * two members. The newer one, which has the higher id, is then returned.
 */
export function replicaOnNode({ members }: Pick<GroupConf, 'members'>, node: number): ReplicaId {
  return Math.max(0, ...[...members.keys()].filter((id) => nodeOf(id) === node));
}

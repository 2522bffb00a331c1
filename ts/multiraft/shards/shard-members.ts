import type { Build } from '../../base/feature-level.js';
import { decodeGroupConf, type GroupConf } from '../../proto/group-conf.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { GroupMembers } from '../membership/group-members.js';
import type { KnownMembers } from '../membership/recovery-quorum.js';

const NO_BYTES = new Uint8Array(0);

/**
 * The members of a shard's Raft group. They are plain replica ids, so several methods have nothing to do. Node
 * identity, addresses and data loss are tracked once per node, by `Membership`.
 */
export class ShardMembers implements GroupMembers {
  readonly id: ReplicaId;
  readonly build: Build;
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

  pendingUpdate(): GroupConf | null {
    return null;
  }

  onConfProposed(): void {}
}

/** Returns the id of the member on `node`, or zero if there is none. If there are two, returns the newer one. */
export function replicaOnNode({ members }: Pick<GroupConf, 'members'>, node: number): ReplicaId {
  return Math.max(0, ...[...members.keys()].filter((id) => nodeOf(id) === node));
}

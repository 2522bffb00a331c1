import type { CopyConfirmation } from '../../proto/control-messages.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { KvStateMachine, Storage } from '../../storage/index.js';
import { Confirmations, type ConfirmationsOptions } from '../damage/confirmations.js';

export interface RetainedReplicasOptions extends ConfirmationsOptions {
  readonly storage: Pick<Storage, 'damage'>;
  readonly stateMachine: Pick<KvStateMachine, 'keyRange' | 'appliedIndex'>;
  readonly deleteReplica: (group: number, replicaId: ReplicaId) => void;
}

interface RetainedReplica {
  readonly replicaId: ReplicaId;
  /** Nodes that may have the shard, besides those in the shard map. */
  readonly nodes: readonly number[];
  readonly confirmations: Confirmations;
}

/**
 * The replicas that will not run again, and whose data is kept until a running replica has confirmed a copy that is at
 * least as new. That normally takes one round trip. But a node may learn of its removal long after the members have
 * lost their copies, and `eraft recover` then needs this one.
 */
export class RetainedReplicas {
  readonly #options: RetainedReplicasOptions;
  readonly #byGroup = new Map<number, RetainedReplica>();

  constructor(options: RetainedReplicasOptions) {
    this.#options = options;
  }

  get groups(): readonly number[] {
    return [...this.#byGroup.keys()];
  }

  has(group: number): boolean {
    return this.#byGroup.has(group);
  }

  /** The replica must have stopped. One without state is deleted at once. */
  add(group: number, replicaId: ReplicaId, nodes: readonly number[]): void {
    const retained = { replicaId, nodes, confirmations: new Confirmations(this.#options, 'removal') };
    this.#byGroup.set(group, retained);
    this.#advance(group, retained);
  }

  onConfirmation(confirmation: CopyConfirmation): void {
    for (const [group, retained] of this.#byGroup) {
      if (retained.confirmations.id !== confirmation.id) continue;
      retained.confirmations.add(confirmation);
      this.#advance(group, retained);
    }
  }

  tick(): void {
    for (const [group, retained] of this.#byGroup) this.#advance(group, retained);
  }

  /**
   * Also true if the data is in a store that cannot be opened, because its files may become readable again. The applied
   * index of that data is unknown, so any confirmed copy counts as new enough.
   */
  #mayHaveData(group: number): boolean {
    const { stateMachine, storage } = this.#options;
    const { reason, missing } = storage.damage.record();
    return stateMachine.keyRange(group) !== null || (reason !== null && missing.includes(group));
  }

  #advance(group: number, { replicaId, nodes, confirmations }: RetainedReplica): void {
    const { stateMachine, shardMap, deleteReplica } = this.#options;
    const isAsNew = ({ index }: CopyConfirmation): boolean => index >= stateMachine.appliedIndex(group);
    if (!this.#mayHaveData(group) || confirmations.coversLocalRange(group, isAsNew)) {
      this.#byGroup.delete(group);
      deleteReplica(group, replicaId);
    } else if (confirmations.startRound()) confirmations.request(group, [...nodes, ...shardMap.nodesOf(group)]);
  }
}

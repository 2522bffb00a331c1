import type { Clock } from '../../base/clock.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { ControlMessageSender } from '../peers/control-messages.js';

export interface LostReplicasOptions {
  readonly controlMessages: ControlMessageSender;
  readonly clock: Clock;
  /** Returns the ids of the other nodes that may have a replica of the Raft group. */
  readonly nodesOf: (group: number) => Iterable<number>;
}

const REPORT_INTERVAL_MS = 1_000;
/** The warning lists the ids of up to this many shards, and otherwise only their number. */
const LISTED_SHARDS_MAX = 5;

// SAFETY: a shard replica may have lost votes or acknowledged entries, because its node's log is corrupt or was rolled
// back.
// Claim:   no entry that the group committed with this replica's help is lost.
// Why:     the replica is not run, so it neither votes nor acknowledges. Of the n voters, at least floor(n / 2) others
//          have each such entry, and every quorum without this replica includes one of them. Any new leader therefore
//          has all those entries. The leader removes the replica by a membership change, and the group later gets an
//          empty replica with a new id.
// Assumes: the storage engine reports the damage at each start until the replica's data is deleted, which happens after
//          its removal. A group that has no quorum without this replica waits for its other members. If those are lost
//          too, the operator must run `eraft recover`.
// Tested:  test/integration/embed/data-dir.test.ts
/**
 * The *lost* replicas of this node: those that may have lost data. Reports each to its Raft group until the group has
 * removed it.
 */
export class LostReplicas {
  readonly #options: LostReplicasOptions;
  readonly #replicaIdByGroup = new Map<number, ReplicaId>();
  #lastReportAt = Number.NEGATIVE_INFINITY;

  constructor(options: LostReplicasOptions) {
    this.#options = options;
  }

  add(group: number, replicaId: ReplicaId): void {
    this.#replicaIdByGroup.set(group, replicaId);
    // Report on the next tick.
    this.#lastReportAt = Number.NEGATIVE_INFINITY;
  }

  get groups(): readonly number[] {
    return [...this.#replicaIdByGroup.keys()];
  }

  idOf(group: number): ReplicaId | undefined {
    return this.#replicaIdByGroup.get(group);
  }

  has(group: number): boolean {
    return this.#replicaIdByGroup.has(group);
  }

  /**
   * Handles the notice that the group has removed all of this node's replicas with ids up to `upTo` (later replicas
   * have higher ids). If that includes the lost replica, stops tracking it and returns its id.
   */
  removeUpTo(group: number, upTo: ReplicaId): ReplicaId | undefined {
    const replicaId = this.#replicaIdByGroup.get(group);
    if (replicaId === undefined || replicaId > upTo) return undefined;
    this.#replicaIdByGroup.delete(group);
    return replicaId;
  }

  /** A warning for the operator, or undefined if no replica is lost. */
  get warning(): string | undefined {
    const { groups } = this;
    if (groups.length === 0) return undefined;
    const shards = groups.length > LISTED_SHARDS_MAX ? `${groups.length} shards` : `shard ${groups.join(', ')}`;
    return `this node's replicas of ${shards} may have lost acknowledged writes; each is replaced once its shard has a quorum without it`;
  }

  tick(): void {
    const now = this.#options.clock.now();
    if (this.#replicaIdByGroup.size === 0 || now - this.#lastReportAt < REPORT_INTERVAL_MS) return;
    this.#lastReportAt = now;
    for (const [group, replicaId] of this.#replicaIdByGroup) {
      for (const node of this.#options.nodesOf(group))
        this.#options.controlMessages.send(node, { type: 'replicaLost', group, replica: replicaId });
    }
  }
}

import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import type { DamageNotice } from '../../proto/control-messages.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import { isUnhealthy } from '../disk-health.js';

/** Damage notices and their replies are repeated, and count for this long. */
export const NOTICE_LIFETIME_MS = 2_000;
/** For this long after a start, an intact peer may merely not have connected yet. */
const CONNECT_WAIT_MS = 5_000;

export type DataState =
  | { readonly kind: 'intact' }
  /** The node's store has a damaged file. The replica still applies entries. */
  | { readonly kind: 'damaged' }
  /** The replica cannot apply its next entry. See `DamageRecord.stopped` for the index, which may be unknown. */
  | { readonly kind: 'stopped'; readonly lastObservableIndex: number | undefined }
  /** The replica has only its log, which ended at `lastIndex` when the state was lost. */
  | { readonly kind: 'missing'; readonly lastIndex: number }
  /** A leader has contradicted committed entries. The replica takes no part in its group. */
  | { readonly kind: 'conflict'; readonly description: string };

interface ReplicaDamageOptions {
  readonly groupId: number;
  readonly raft: RaftNode;
  readonly clock: Clock;
  readonly isConnected: (member: ReplicaId) => boolean;
  readonly isDiverged: (member: ReplicaId) => boolean;
}

/** The condition of one replica's data and of its peers' data, and what the replica may do in that condition. */
export class ReplicaDamage {
  /** Changed through `Replica.setDataState`. */
  state: DataState = { kind: 'intact' };
  readonly #options: ReplicaDamageOptions;
  readonly #startedAt: number;
  /** The last notice from each node. Created on first use. */
  #notices: Map<number, DamageNotice & { readonly receivedAt: number }> | undefined;

  constructor(options: ReplicaDamageOptions) {
    this.#options = options;
    this.#startedAt = options.clock.now();
  }

  onNotice(node: number, notice: DamageNotice): void {
    this.#notices ??= new Map();
    this.#notices.set(node, { ...notice, receivedAt: this.#options.clock.now() });
  }

  /** Returns undefined unless the member currently reports damage. */
  noticeOf(member: ReplicaId): DamageNotice | undefined {
    const notice = this.#notices?.get(nodeOf(member));
    return notice && this.#options.clock.now() - notice.receivedAt < NOTICE_LIFETIME_MS ? notice : undefined;
  }

  affects(member: ReplicaId): boolean {
    return member === this.#options.raft.id ? !this.isIntact : this.noticeOf(member) !== undefined;
  }

  get isIntact(): boolean {
    return this.state.kind === 'intact';
  }

  get canApply(): boolean {
    return this.isIntact || this.state.kind === 'damaged';
  }

  get hasUsableState(): boolean {
    return this.canApply || this.state.kind === 'stopped';
  }

  /** A damaged replica serves what it can read only if no other voter can do better. */
  get mayServe(): boolean {
    return this.isIntact || (this.hasUsableState && !this.#hasIntactVoter);
  }

  /** False for a member that is damaged, has diverged, or is about to discard its store. */
  isUsableSource(member: ReplicaId): boolean {
    return !this.affects(member) && !this.#options.isDiverged(member);
  }

  get hasQuorumWithoutSelf(): boolean {
    const { raft, isConnected } = this.#options;
    return (
      raft.conf.voteResult((id) => id !== raft.id && isConnected(id) && this.noticeOf(id)?.hasState !== false) === 'won'
    );
  }

  /**
   * True for a damaged or diverged leader whose quorum needs a snapshot, if an intact voter has its whole log. This
   * leader may be unable to send the snapshot, and cannot transfer its leadership before it has committed its log.
   */
  get isBlockingQuorum(): boolean {
    const { raft, isConnected } = this.#options;
    if (raft.role !== 'leader' || this.isUsableSource(raft.id) || !this.#hasQuorum) return false;
    const { conf } = raft;
    const takesEntries = (id: ReplicaId) =>
      id === raft.id || (isConnected(id) && raft.isCaughtUp(id) && !isUnhealthy(raft.healthOf(id)));
    const mayLead = (id: ReplicaId) =>
      takesEntries(id) && this.isUsableSource(id) && raft.hasAcknowledged(id, raft.lastIndex);
    return (
      conf.voteResult(takesEntries) !== 'won' &&
      conf.allVoters.some((id) => isConnected(id) && raft.needsSnapshot(id)) &&
      conf.allVoters.some(mayLead)
    );
  }

  mayBeTransferee(member: ReplicaId): boolean {
    const notice = this.noticeOf(member);
    return !this.#options.isDiverged(member) && (notice === undefined || (notice.hasState && !this.hasUsableState));
  }

  get #hasIntactVoter(): boolean {
    const { raft, isConnected } = this.#options;
    return raft.conf.voters.some(
      (id) => id !== raft.id && isConnected(id) && this.mayBeTransferee(id) && !raft.needsSnapshot(id),
    );
  }

  // SAFETY: a snapshot replaces a lost state, and the entries after it are applied from the log.
  // Claim:   the node applies no entry twice, so no split creates a replica that the node has, or has removed.
  // Why:     each applied entry was in the log when the state was lost. It is committed, so it was not truncated since.
  //          The snapshot covers all such entries.
  // Tested:  test/sim/scenarios/store-damage.test.ts
  /** The lowest index of a snapshot that can replace the missing state. Infinity if the state is not missing. */
  get snapshotIndexMin(): number {
    if (this.state.kind !== 'missing') return Number.POSITIVE_INFINITY;
    return Math.max(1, Math.min(this.state.lastIndex, this.#options.raft.lastIndex));
  }

  /** Returns the error for a read that the damage has prevented. It is retryable if another replica can serve it. */
  readError(): EraftError {
    const isConnecting = !this.#hasQuorum && this.#options.clock.now() - this.#startedAt < CONNECT_WAIT_MS;
    return this.#error('cannot read the requested keys', isConnecting || this.#hasIntactVoter || !this.hasUsableState);
  }

  /** A leader without a quorum cannot know that no intact replica is serving the shard. */
  writeError(): EraftError {
    return this.#error('accepts no writes', !this.#hasQuorum || !this.mayServe);
  }

  get #hasQuorum(): boolean {
    const { raft, isConnected } = this.#options;
    return raft.conf.voteResult((id) => id === raft.id || isConnected(id)) === 'won';
  }

  #error(effect: string, isRetryable: boolean): EraftError {
    const { groupId, raft } = this.#options;
    const summary = `shard ${groupId} ${effect} on node ${nodeOf(raft.id)}, whose data is damaged`;
    if (isRetryable) return new EraftError('ERAFT_UNAVAILABLE', `${summary}. Retry, to reach another replica`);
    const advice = 'No intact replica is available. eraft doctor and the status name the damaged key range';
    return new EraftError('ERAFT_DATA_DAMAGED', `${summary}. ${advice}`, { outcome: 'not-applied' });
  }
}

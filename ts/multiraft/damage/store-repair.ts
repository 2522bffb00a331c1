// The damaged node's role in docs/internals/store-repair.md. repair-source.ts has the role of its peers.

import type { Logger } from '../../base/logger.js';
import type { CopyConfirmation, DamageReply, DiscardSources } from '../../proto/control-messages.js';
import { META_GROUP } from '../../proto/frame.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { DamageStatus } from '../../proto/status.js';
import type { DamageRecord, Storage } from '../../storage/index.js';
import type { Replica } from '../replica.js';
import type { RequestTags } from '../request-tags.js';
import { Confirmations, type ConfirmationsOptions } from './confirmations.js';
import { discardBlocker, type ReplicaFacts, type StoreFacts } from './discard-decision.js';
import { discardSourcesOf } from './discard-sources.js';
import { type DataState, NOTICE_LIFETIME_MS } from './replica-damage.js';
import type { Scrubber } from './scrubber.js';
import type { StaleStoreDetector } from './stale-store.js';

const NOTICE_INTERVAL_MS = NOTICE_LIFETIME_MS / 4;
const SHARDS_LISTED_MAX = 32;

interface StoreRepairOptions extends ConfirmationsOptions {
  readonly storage: Pick<Storage, 'damage' | 'stateMachine' | 'hasUnreportedSplitChild'>;
  readonly tags: RequestTags;
  readonly logger: Logger;
  readonly replicas: () => readonly Replica[];
  readonly find: (group: number) => Replica | undefined;
  readonly scrubber: Scrubber;
  readonly staleStore: StaleStoreDetector;
  readonly hasRetainedReplicas: () => boolean;
}

/** Peers are asked to confirm their data. */
interface Confirming {
  readonly kind: 'confirming';
  readonly cause: 'damaged' | 'stale';
  readonly confirmations: Confirmations;
  /** The latest response of each group's leader. */
  readonly sources: Map<number, DiscardSources>;
}

type Phase =
  | { readonly kind: 'intact' }
  | Confirming
  | { readonly kind: 'discarding'; isSubmitted: boolean }
  | { readonly kind: 'rebuilding' };

type ReceivedReply = DamageReply & { readonly node: number; readonly receivedAt: number };

/** Replaces this node's damaged or stale store with the data of its peers. */
export class StoreRepair {
  /** The number of stores that this process has discarded. */
  discardCount = 0;
  readonly #options: StoreRepairOptions;
  readonly #replies = new WeakMap<Replica, readonly ReceivedReply[]>();
  #record: DamageRecord;
  #phase: Phase;
  #nextNoticeAt = 0;

  constructor(options: StoreRepairOptions) {
    this.#options = options;
    this.#record = options.storage.damage.record();
    this.#phase = { kind: this.#record.missing.length > 0 ? 'rebuilding' : 'intact' };
    for (const replica of options.replicas()) this.onReplicaAdded(replica);
  }

  /** Must be called before the replica's first turn. */
  onReplicaAdded(replica: Replica): void {
    const { missing } = this.#options.storage.damage.record();
    if (this.#phase.kind === 'discarding' || missing.includes(replica.groupId)) loseState(replica);
    this.#updateDataState(replica);
  }

  /** True from the first request for confirmations until the store is discarded. This node then confirms nothing. */
  get isDiscardPlanned(): boolean {
    return this.#phase.kind === 'confirming' || this.#phase.kind === 'discarding';
  }

  /** Undefined if nothing is damaged. */
  get status(): DamageStatus | undefined {
    if (!this.#hasDamage) return undefined;
    const { reason, conflicts } = this.#record;
    const ranges = [...this.#options.scrubber.damagedKeys].map(([shard, keys]) => ({ shard, keys }));
    const listedConflicts = Object.entries(conflicts).slice(0, SHARDS_LISTED_MAX);
    return {
      ...(reason !== null && { store: { reason, ranges: ranges.slice(0, SHARDS_LISTED_MAX) } }),
      replicasWithoutState: this.#options.replicas().filter(isMissing).length,
      conflicts: listedConflicts.map(([shard, description = '']) => ({ shard: Number(shard), description })),
    };
  }

  get #hasDamage(): boolean {
    return this.#phase.kind !== 'intact' || this.#hasConflicts;
  }

  get #hasConflicts(): boolean {
    return Object.keys(this.#record.conflicts).length > 0;
  }

  #checkStaleness(now: number): void {
    const isStale = this.#options.staleStore.check(now, this.discardCount);
    if (isStale && !this.#hasDamage) this.#planDiscard('stale');
    if (!isStale && this.#phase.kind === 'confirming' && this.#phase.cause === 'stale')
      this.#phase = { kind: 'intact' };
  }

  #planDiscard(cause: Confirming['cause']): void {
    const confirmations = new Confirmations(this.#options, 'discard');
    this.#phase = { kind: 'confirming', cause, confirmations, sources: new Map() };
    // A removal must rely on a confirmation that is later than the beginning of each discard (`RemovalGuard`).
    for (const replica of this.#options.replicas()) replica.removalGuard.restart();
  }

  /** Takes note of the damage that the storage engine has found. */
  poll(): void {
    const { storage, replicas, logger } = this.#options;
    if (this.#phase.kind === 'discarding') return;
    const record = storage.damage.record();
    const isNewDamage = record.reason !== null && (this.#phase.kind !== 'confirming' || this.#phase.cause === 'stale');
    if (record === this.#record && !isNewDamage) return;
    this.#record = record;
    if (isNewDamage) {
      logger.error('the store is damaged; it is rebuilt once its peers are known to be intact', {
        event: 'store-damaged',
        reason: record.reason,
      });
      this.#planDiscard('damaged');
      this.#options.scrubber.restart();
    }
    // After a restart, the entries that were applied so far might need the damaged rows.
    if (record.reason !== null) storage.stateMachine.flush();
    for (const replica of replicas()) this.#updateDataState(replica);
    this.#sendNotices();
  }

  tick(now: number): void {
    const { replicas, logger } = this.#options;
    this.poll();
    this.#options.scrubber.advance();
    this.#checkStaleness(now);
    if (this.#phase.kind === 'confirming') this.#advanceConfirming(this.#phase);
    if (this.#phase.kind === 'discarding' && !this.#phase.isSubmitted) this.#discard(this.#phase);
    if (this.#phase.kind === 'rebuilding' && !replicas().some(isMissing)) {
      logger.info('the store is rebuilt', { event: 'store-rebuilt' });
      this.#phase = { kind: 'intact' };
    }
    if (this.#hasDamage && now >= this.#nextNoticeAt) this.#sendNotices();
  }

  #advanceConfirming(phase: Confirming): void {
    const { replicas, logger } = this.#options;
    const { confirmations, cause } = phase;
    if (discardBlocker(this.#storeFacts(phase)) === undefined) {
      logger.warn(`discarding the ${cause} store, because peers have all its data`, { event: 'store-discarded' });
      this.#phase = { kind: 'discarding', isSubmitted: false };
    } else if (confirmations.startRound())
      for (const replica of replicas().filter(hasHadState))
        confirmations.request(replica.groupId, this.#peersOf(replica));
  }

  /** A damaged store accepts no snapshot, so the replica's own configuration may be too old to include its leader. */
  #peersOf({ groupId, knownMembers, leader }: Replica): readonly number[] {
    const { shardMap, nodeId } = this.#options;
    const nodes = [...knownMembers, leader].map(nodeOf);
    return [...new Set([...nodes, ...shardMap.nodesOf(groupId)])].filter((node) => node !== nodeId && node !== 0);
  }

  #updateDataState(replica: Replica): void {
    const description = this.#record.conflicts[replica.groupId];
    if (description !== undefined) replica.damage.setState({ kind: 'conflict', description });
    // A snapshot may have been installed just before the damage was found.
    if (replica.damage.hasUsableState) replica.damage.setState(dataStateOf(this.#record, replica.groupId));
  }

  #storeFacts(phase: Confirming): StoreFacts {
    const { storage, replicas, hasRetainedReplicas } = this.#options;
    const replicaFacts = replicas().map((replica) => this.#replicaFacts(replica, phase));
    // Splits run on another thread, so this must be read after the key ranges with which the copies were compared.
    const hasUnreportedSplitChild = storage.hasUnreportedSplitChild();
    return { replicas: replicaFacts, hasRetainedReplicas: hasRetainedReplicas(), hasUnreportedSplitChild };
  }

  #replicaFacts(replica: Replica, { confirmations, sources }: Confirming): ReplicaFacts {
    const { storage, nodeId } = this.#options;
    const { groupId } = replica;
    return {
      isInstallingSnapshot: replica.isInstallingSnapshot,
      hasHadState: hasHadState(replica),
      hasConflict: replica.damage.hasConflict,
      hasNoEntrySinceSplit: replica.conf.isInherited === true && replica.lastIndex === replica.confIndex,
      term: replica.term,
      hasLeader: replica.leader !== 0,
      compactedIndex: replica.status().firstIndex - 1,
      flushedIndex: storage.stateMachine.flushedIndex(groupId),
      sources: discardSourcesOf(replica, confirmations.id, nodeId) ?? sources.get(groupId),
      copies: confirmations.coveringLocalRange(groupId),
    };
  }

  #discard(phase: Phase & { kind: 'discarding' }): void {
    // A store that is only stale still accepts snapshots, so a replica may have state again since the last attempt.
    const replicas = this.#options.replicas();
    if (replicas.some((replica) => replica.isInstallingSnapshot)) return;
    for (const replica of replicas) loseState(replica);
    phase.isSubmitted = true;
    const tag = this.#options.tags.register((error) => {
      phase.isSubmitted = false;
      if (error !== undefined) return;
      this.discardCount++;
      this.#options.scrubber.damagedKeys.clear();
      this.#phase = { kind: 'rebuilding' };
      this.poll();
    });
    this.#options.storage.damage.discardStore(tag);
  }

  #sendNotices(): void {
    const { clock, replicas, controlMessages } = this.#options;
    this.#nextNoticeAt = clock.now() + NOTICE_INTERVAL_MS;
    const isDiscardPlanned = this.isDiscardPlanned;
    for (const replica of replicas()) {
      this.#updateDataState(replica);
      const { damage, groupId: group } = replica;
      if (damage.isIntact && !isDiscardPlanned) continue;
      const source = this.#snapshotSource(replica);
      const { firstIndex } = replica.status();
      const hasConflict = damage.hasConflict || (isDiscardPlanned && this.#hasConflicts) || undefined;
      for (const node of this.#peersOf(replica)) {
        const snapshotIndexMin = node === source ? damage.snapshotIndexMin : undefined;
        const notice = { group, hasState: damage.hasUsableState, firstIndex, hasConflict, snapshotIndexMin };
        controlMessages.send(node, { type: 'damageNotice', ...notice });
      }
    }
  }

  /** Prefers peers that are intact, and among them the leader, because it may be sending a snapshot anyway. */
  #snapshotSource(replica: Replica): number | undefined {
    if (this.#phase.kind !== 'rebuilding' || replica.isInstallingSnapshot) return undefined;
    const { damage, leader } = replica;
    const rank = ({ node, isImpaired }: ReceivedReply) => (isImpaired ? 2 : Number(node !== nodeOf(leader)));
    const replies = this.#repliesTo(replica).filter(({ index }) => index >= damage.snapshotIndexMin);
    return replies.sort((a, b) => rank(a) - rank(b) || a.node - b.node)[0]?.node;
  }

  #repliesTo(replica: Replica): readonly ReceivedReply[] {
    const oldest = this.#options.clock.now() - NOTICE_LIFETIME_MS;
    return this.#replies.get(replica)?.filter(({ receivedAt }) => receivedAt > oldest) ?? [];
  }

  onReply(node: number, reply: DamageReply): void {
    const replica = this.#options.find(reply.group);
    if (replica === undefined) return;
    const others = this.#repliesTo(replica).filter((other) => other.node !== node);
    this.#replies.set(replica, [...others, { ...reply, node, receivedAt: this.#options.clock.now() }]);
  }

  onConfirmation(confirmation: CopyConfirmation): void {
    if (this.#phase.kind === 'confirming') this.#phase.confirmations.add(confirmation);
  }

  onDiscardSources(message: DiscardSources): void {
    const phase = this.#phase;
    if (phase.kind !== 'confirming' || message.id !== phase.confirmations.id) return;
    if (message.term >= (phase.sources.get(message.group)?.term ?? 0)) phase.sources.set(message.group, message);
  }
}

function dataStateOf({ reason, isReadOnly, stopped }: DamageRecord, group: number): DataState {
  if (reason === null) return { kind: 'intact' };
  return isReadOnly || group in stopped
    ? { kind: 'stopped', lastObservableIndex: stopped[group] }
    : { kind: 'damaged' };
}

/** A new shard replica has an empty log until its first snapshot. */
function hasHadState({ groupId, lastIndex }: Replica): boolean {
  return groupId === META_GROUP || lastIndex > 0;
}

/**
 * A conflict that is found after the decision does not stop the discard, which may have deleted files already. But the
 * conflict must outlast it, or a snapshot would replace the log too.
 */
function loseState(replica: Replica): void {
  const { damage, lastIndex } = replica;
  const { state } = damage;
  if (hasHadState(replica)) damage.setState({ kind: 'missing', lastIndex });
  if (state.kind === 'conflict') damage.setState(state);
}

function isMissing({ damage }: Replica): boolean {
  return damage.state.kind === 'missing';
}

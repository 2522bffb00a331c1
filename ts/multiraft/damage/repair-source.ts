// The role of a damaged node's peers in docs/internals/store-repair.md. store-repair.ts has that of the damaged node.

import { toLatin1 } from '../../base/bytes.js';
import type { Clock } from '../../base/clock.js';
import { deleteKeys } from '../../base/objects.js';
import type { CopyConfirmation, CopyRequest, DamageNotice } from '../../proto/control-messages.js';
import type { KvStateMachine } from '../../storage/index.js';
import type { ControlMessageSender } from '../peers/control-messages.js';
import type { Replica } from '../replica.js';
import { nodesOfConf, replicaOnNode } from '../shards/shard-members.js';
import { discardSourcesOf } from './discard-sources.js';
import type { Scrubber } from './scrubber.js';
import type { StoreRepair } from './store-repair.js';

/** A node that is still asked to confirm its data after this time reads it again. */
const SCRUB_LIFETIME_MS = 3_600_000;

interface RepairSourceOptions {
  readonly nodeId: number;
  readonly clock: Clock;
  readonly controlMessages: ControlMessageSender;
  readonly stateMachine: Pick<KvStateMachine, 'keyRange'>;
  readonly replicas: () => readonly Replica[];
  readonly find: (group: number) => Replica | undefined;
  readonly scrubber: Scrubber;
  /** Polled before each response, so that no response ignores damage which the storage engine has already found. */
  readonly localStore: Pick<StoreRepair, 'poll' | 'isDiscardPlanned'>;
}

/**
 * Confirms this node's copies before a peer discards its store, and offers snapshots for that peer's rebuild. The other
 * steps that delete data get their confirmations here too.
 */
export class RepairSource {
  readonly #options: RepairSourceOptions;
  /** The id of each peer's latest request to confirm this node's data for a discard. */
  readonly #discardIds = new Map<number, number>();

  constructor(options: RepairSourceOptions) {
    this.#options = options;
  }

  forgetNodes(isRemoved: (id: number) => boolean): void {
    deleteKeys(isRemoved, this.#discardIds);
  }

  /** Tells the local replica of a peer's damage, and tells the peer how new a snapshot it can get here. */
  onNotice(node: number, notice: DamageNotice): void {
    const replica = this.#options.find(notice.group);
    if (replica === undefined) return;
    this.#options.localStore.poll();
    replica.onDamageNotice(node, notice);
    if (!this.#maySupply(node, replica)) return;
    const { groupId: group, appliedIndex: index } = replica;
    const isImpaired = !replica.damage.isIntact || undefined;
    this.#options.controlMessages.send(node, { type: 'damageReply', group, index, isImpaired });
  }

  /** Returns whether `node` may replace its data with that of the local replica. */
  #maySupply(node: number, { isQuarantined, appliedIndex, conf }: Replica): boolean {
    if (isQuarantined || appliedIndex === 0) return false;
    // If a consistency check found no quorum that agrees, the damaged replica may be the one that has the right
    // data, so the operator has to choose.
    const isChosen = conf.members.get(replicaOnNode(conf, node))?.rebuild?.from === this.#options.nodeId;
    return conf.verdict?.isDisputed !== true || isChosen;
  }

  onCopyRequest(node: number, request: CopyRequest): void {
    const { group, id, purpose } = request;
    const replica = this.#options.find(group);
    if (replica === undefined) return;
    this.#options.localStore.poll();
    if (purpose === 'discard' && !this.#prepareForDiscard(node, id, replica)) return;
    const confirmation = this.confirmCopy(request);
    if (confirmation === undefined) return;
    this.#options.controlMessages.send(node, confirmation);
    replica.applyNow(); // if the confirmed index is too low, the peer asks again and needs a higher one
  }

  /**
   * Returns undefined unless a member on this node has the group's data, in a store that is intact and will be kept.
   */
  confirmCopy({ group, id, purpose }: CopyRequest): CopyConfirmation | undefined {
    const { find, localStore, stateMachine, scrubber } = this.#options;
    const local = find(group);
    if (local === undefined || !local.damage.isIntact || local.isDiverged) return undefined;
    if (localStore.isDiscardPlanned) return undefined;
    const { replicaId: replica, appliedIndex: index, conf, latestConf } = local;
    const range = stateMachine.keyRange(group);
    if (range === null || index === 0 || !conf.members.has(replica)) return undefined;
    if (purpose === 'lastCopy' && !scrubber.verify(local, id)) return undefined;
    return {
      type: 'copyConfirmation',
      group,
      id,
      replica,
      index,
      end: toLatin1(range.end),
      system: range.system,
      ...nodesOfConf(latestConf),
    };
  }

  /**
   * Starts a scrub for a peer's discard, and sends `DiscardSources` if the replica leads. Returns true once this node
   * has read all its data, after the peer's request first arrived. Reading only the requested shard would not suffice,
   * because the shard may split in between. If the scrub has found damage, the engine has recorded that before the
   * scrub ended, and `confirmCopy` refuses.
   */
  #prepareForDiscard(node: number, id: number, replica: Replica): boolean {
    const { clock, controlMessages, scrubber, replicas } = this.#options;
    const isNew = this.#discardIds.get(node) !== id;
    this.#discardIds.set(node, id);
    // A removal must rely on a confirmation that is later than the beginning of each discard (`RemovalGuard`).
    if (isNew) for (const { removalGuard } of replicas()) removalGuard.restart();
    if (isNew || clock.now() - (scrubber.finishedAt ?? clock.now()) > SCRUB_LIFETIME_MS) scrubber.restart();
    const sources = discardSourcesOf(replica, id, node);
    if (sources !== undefined) controlMessages.send(node, sources);
    return scrubber.finishedAt !== undefined && this.#maySupply(node, replica);
  }
}

// Connects one replica to the two sides of the read lease protocol (docs/internals/read-leases.md). Every replica can
// hold a lease (holder.ts), and the leader grants them (grantor.ts), also to itself.
import type { Clock, Random } from '../../base/clock.js';
import type { LeaseMessage } from '../../proto/control-messages.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { Message, ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { LeaseStore } from '../../storage/index.js';
import type { ConfEntries } from '../membership/conf-entries.js';
import type { GroupMembers } from '../membership/group-members.js';
import { LeaseGrantor } from './grantor.js';
import { LeaseHolder } from './holder.js';

/**
 * The lease of a group's only voter while leases are off. It depends on no clock, because no other replica can lead
 * before this voter's own vote or a configuration entry has ended it (rule 7). It expires only because a lease makes
 * the storage engine track unapplied writes, which is wasted without readers.
 */
const SOLE_VOTER_LEASE_MS = 500;

/** What the read leases of all replicas on a node share. */
export interface NodeLeaseOptions {
  readonly store: LeaseStore;
  /** Returns the cluster's setting, as `GroupConf.readLeaseMs`. */
  readonly clusterLeaseMs: () => number | undefined;
  /** Returns false if the cluster does not accept this node's data, so that none of it may be read. */
  readonly isParticipating: () => boolean;
  /** True if a group's only voter gets a lease even while leases are off (see `SOLE_VOTER_LEASE_MS`). */
  readonly leasesSoleVoter: boolean;
  readonly send: (node: number, message: LeaseMessage) => void;
}

interface ReadLeasesOptions extends NodeLeaseOptions {
  readonly group: number;
  readonly raft: RaftNode;
  readonly membership: GroupMembers;
  readonly confEntries: ConfEntries;
  readonly clock: Clock;
  readonly random: Random;
  readonly logTime: () => number;
  /** Starts a ReadIndex round, and calls back if a quorum confirms it. */
  readonly confirmLeadership: (onConfirmed: () => void) => void;
  /** Requests a turn for the replica. Only `wakeReplica` makes a quiescent leader tick again. */
  readonly scheduleReplica: () => void;
  readonly wakeReplica: () => void;
  readonly onAcquired: () => void;
}

export class ReadLeases {
  readonly holder: LeaseHolder;
  readonly #options: ReadLeasesOptions;
  /** The grantor of the last term in which this replica has led. */
  #grantor: LeaseGrantor | undefined;

  constructor(options: ReadLeasesOptions) {
    this.#options = options;
    const expectedDurationMs = () => this.#expectedDurationMs();
    this.holder = new LeaseHolder({ ...options, expectedDurationMs, send: this.#send });
  }

  /** Nothing may commit until this term's grantor exists, because it accounts for the leases of earlier leaders. */
  commitLimit(quorumIndex: number): number {
    return this.#grantor?.term === this.#options.raft.term ? this.#grantor.commitLimit(quorumIndex) : 0;
  }

  onBecomeLeader(): void {
    const { raft, clock, logTime, scheduleReplica, confEntries, confirmLeadership } = this.#options;
    const grantableMs = (member: ReplicaId) => this.#grantableMs(member);
    this.#grantor?.stop();
    const options = { raft, clock, logTime, scheduleReplica, grantableMs, confirmLeadership, send: this.#send };
    this.#grantor = new LeaseGrantor(options, confEntries.recentConfs);
  }

  /** Called after the replica may have adopted a committed configuration. */
  releaseRemovedMembers(): void {
    this.#grantor?.releaseRemoved(this.#options.membership.conf);
  }

  onRaftMessage(message: Message): void {
    this.#grantor?.onRaftMessage(message);
  }

  onLeaseMessage(fromNode: number, message: LeaseMessage): void {
    const { raft, wakeReplica } = this.#options;
    if (fromNode !== nodeOf(message.type === 'leaseGrant' ? raft.leader : message.replica)) return;
    if (message.type === 'leaseGrant') this.holder.onGrant(message);
    else if (message.type === 'leaseReturn') this.#grantor?.onReturn(message);
    else {
      this.#grantor?.onRequest(message);
      // Even a refused request wakes the leader, which may still have to propose the cluster's lease duration.
      wakeReplica();
    }
  }

  stop(): void {
    this.holder.close();
    this.#grantor?.stop();
  }

  readonly #send = (to: ReplicaId, message: LeaseMessage): void => {
    if (to === this.#options.raft.id) this.onLeaseMessage(nodeOf(to), message);
    else this.#options.send(nodeOf(to), message);
  };

  /** Falls back on the cluster's setting, so that a request wakes a quiescent leader which has not copied it yet. */
  #expectedDurationMs(): number {
    const { raft, confEntries, clusterLeaseMs, isParticipating } = this.#options;
    const durationMs = this.#configuredMs(raft.id) || (clusterLeaseMs() ?? 0);
    return durationMs > 0 && isParticipating() && !confEntries.isDiverged(raft.id) ? durationMs : 0;
  }

  /** A leader grants only to members, and only under a committed configuration (rule 7). */
  #grantableMs(member: ReplicaId): number {
    const { raft, membership } = this.#options;
    const isConfCommitted = raft.confIsCommitted && this.#options.confEntries.recentConfs.length === 1;
    return isConfCommitted && membership.conf.members.has(member) ? this.#configuredMs(member) : 0;
  }

  #configuredMs(member: ReplicaId): number {
    const { raft, membership, leasesSoleVoter } = this.#options;
    const isSoleVoter = leasesSoleVoter && raft.conf.allVoters.length === 1 && raft.conf.isVoter(member);
    return membership.conf.readLeaseMs || (isSoleVoter && member === raft.id ? SOLE_VOTER_LEASE_MS : 0);
  }
}

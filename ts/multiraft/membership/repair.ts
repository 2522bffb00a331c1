// Log repair: a node that has lost part of the meta group's log receives it again, and does not vote until then. A
// damaged shard replica is replaced instead (ts/multiraft/shards/lost-replicas.ts).

import { invariant } from '../../base/invariant.js';
import type { PeerHello } from '../../proto/peer-hello.js';
import type { Message } from '../../raft/messages.js';
import type { LogDamage } from '../../storage/index.js';
import type { Replica } from '../replica.js';
import type { RecoveryQuorum } from './recovery-quorum.js';

/**
 * - `intact`: no loss is known.
 * - `collectingTerms`: the node does not know the last term in which it voted or acknowledged, and ignores all Raft
 *   messages.
 * - `catchingUp`: the node follows the leader and acknowledges entries, but neither votes nor campaigns.
 * - `persisting`: the log is complete again, and the node is making that fact durable.
 */
export type RepairPhase = 'intact' | 'collectingTerms' | 'catchingUp' | 'persisting';

// SAFETY: a replica has lost entries that it acknowledged, or a vote that it granted.
//
// Claim:   the replica does nothing that an undamaged replica could not do.
// Why:     let T be the last term in which it acknowledged an entry or voted, and n the number of members.
//
// - Term: it first collects the terms of n - floor(n / 2) peers (`RecoveryQuorum`), and enters the highest. If one of
//   its acknowledgements in T completed a quorum, then floor(n / 2) peers were in T or later. The replica has only
//   n - 1 peers, so at least one of those has responded. It thus enters T or later, and rejects leaders of older terms.
//   If the extent of the loss is unknown, it collects from all peers, because a candidate that has not won yet may hold
//   its vote and count it later.
// - Votes: it grants none until it has caught up. It then records a vote for the current leader, so that it cannot vote
//   for another candidate in that term.
// - Entries: it acknowledges only what is on its disk now. A leader learns of the damage from the hello, and resets
//   this replica's progress before it sends anything, so the lost acknowledgements commit nothing more. The entries
//   that they did commit are at or below the leader's commit index, once that index is in the leader's own term (Raft
//   paper, §5.4.2). The replica catches up to such an index.
// - Members: if its state machine had applied more than its log now holds, the replica may have lost configuration
//   entries that are not sent again. A leader that learns of the damage therefore proposes the configuration again
//   (`Membership.pendingUpdate`). Repair does not end until the replica has adopted a configuration after
//   `#startCommit`.
//
// Repair ends when all of this is durable. The commit index on the replica's own disk proves nothing, because entries
// that it acknowledged beyond that index may have been committed and then lost.
//
// Assumes: hellos are newer than this process's start, because connections do not outlive a process. Peers that are
//          under repair themselves count only as recovery-quorum.ts describes. The log stays marked as damaged on disk
//          until the new term and vote are durable. A single node has no peers to repair from, and refuses to open
//          instead.
// Tested:  test/unit/multiraft/repair.test.ts, test/unit/raft/transcripts/follower-lost-log.txt
export class LogRepair {
  /** Collects the peers' terms, and decides when enough peers have responded. */
  readonly #recoveryQuorum: RecoveryQuorum;
  #damage: LogDamage | undefined;
  #phase: RepairPhase;
  #leaderCommit = { term: 0, commit: 0 }; // the latest values received from a leader
  #startCommit = 0; // this replica's commit index when catch-up began
  /** True once a configuration with a log index above `#startCommit` has become the current one. */
  #hasFreshConf = false;

  constructor(damage: LogDamage | undefined, recoveryQuorum: RecoveryQuorum) {
    this.#recoveryQuorum = recoveryQuorum;
    this.#damage = damage;
    this.#phase = damage === undefined ? 'intact' : 'collectingTerms';
  }

  /** Starts repair for a loss of unknown extent. Returns false if a repair for such a loss is already in progress. */
  suspectDataLoss(description: string): boolean {
    if (this.#phase !== 'intact' && this.#damage?.known === false) return false;
    this.#damage = {
      description,
      highestIndex: 0,
      highestTerm: 0,
      highestTermVote: 0,
      known: false,
      storeAhead: false,
    };
    this.#phase = 'collectingTerms';
    return true;
  }

  get phase(): RepairPhase {
    return this.#phase;
  }

  get isCollectingTerms(): boolean {
    return this.#phase === 'collectingTerms';
  }

  /** A warning for the operator, or undefined if the log is intact. */
  get problem(): string | undefined {
    if (this.#phase === 'intact') return undefined;
    const activity = this.isCollectingTerms
      ? this.#recoveryQuorum.describe(this.#damage?.known === false)
      : 'it is catching up from the leader';
    return `this node may have lost acknowledged writes (${this.#damage?.description}) and does not vote; ${activity}`;
  }

  /**
   * Records the term and the members that a peer reports. Returns true if this node must send new hellos, because other
   * nodes under repair may count its term from now on.
   */
  onHello(hello: PeerHello): boolean {
    const hadHeard = this.#recoveryQuorum.hasHeardIntactQuorum;
    this.#recoveryQuorum.onHello(hello);
    return this.#phase !== 'intact' && !hadHeard && this.#recoveryQuorum.hasHeardIntactQuorum;
  }

  forgetNodes(isRemoved: (id: number) => boolean): void {
    if (!this.isCollectingTerms) this.#recoveryQuorum.forgetNodes(isRemoved);
  }

  /** Returns the fields of this node's hello that a peer's repair relies on. */
  helloFields(currentTerm: number): Pick<PeerHello, 'term' | 'isLogDamaged' | 'hasHeardIntactQuorum'> {
    if (this.#phase === 'intact') return { term: currentTerm, isLogDamaged: false, hasHeardIntactQuorum: false };
    const { highestTerm, hasHeardIntactQuorum } = this.#recoveryQuorum;
    const term = Math.max(currentTerm, highestTerm, this.#damage?.highestTerm ?? 0);
    return { term, isLogDamaged: true, hasHeardIntactQuorum };
  }

  /** Called when the committed configuration at `index` has become the current one, from the log or from a snapshot. */
  onConfAdopted(index: number): void {
    if (this.#phase === 'catchingUp' && index > this.#startCommit) this.#hasFreshConf = true;
  }

  /** Records the commit index in a leader's message. */
  onMessage(message: Message): void {
    if (message.type !== 'append' && message.type !== 'heartbeat' && message.type !== 'snapshot') return;
    const { term, commit } = message;
    if (this.#phase !== 'catchingUp' || term < this.#leaderCommit.term) return;
    this.#leaderCommit = {
      term,
      commit: term > this.#leaderCommit.term ? commit : Math.max(commit, this.#leaderCommit.commit),
    };
  }

  /**
   * Moves to the next phase if possible, and returns whether it did.
   * @param isPersisted - True if all state of the Raft core is durable.
   */
  advance(replica: Replica, isPersisted: boolean): boolean {
    switch (this.#phase) {
      case 'intact':
        return false;
      case 'collectingTerms':
        if (!(this.#damage?.known === false ? this.#recoveryQuorum.allResponded : this.#recoveryQuorum.quorumResponded))
          return false;
        replica.setVotingEnabled(
          false,
          /* minTerm */ Math.max(this.#damage?.highestTerm ?? 0, this.#recoveryQuorum.highestTerm),
        );
        this.#startCommit = replica.commitIndex;
        this.#hasFreshConf = false;
        this.#phase = 'catchingUp';
        return true;
      case 'catchingUp':
        invariant(
          replica.role !== 'leader' && replica.role !== 'candidate',
          'a replica under repair must not campaign: term',
          replica.term,
        );
        if (!this.#hasFreshConf || !this.#hasCaughtUp(replica)) return false;
        // This also records the vote for the current leader.
        replica.setVotingEnabled(true);
        this.#phase = 'persisting';
        return true;
      case 'persisting':
        if (!isPersisted) return false;
        this.#phase = 'intact';
        return true;
    }
  }

  #hasCaughtUp(replica: Replica): boolean {
    const { term, commit } = this.#leaderCommit;
    if (replica.leader === 0 || term !== replica.term || Math.min(replica.durableIndex, replica.commitIndex) < commit)
      return false;
    // The leader's commit index covers all earlier commits only once it is in the leader's own term.
    return replica.termAt(commit) === term;
  }
}

import type { RaftConfig } from './config.js';
import type { RaftConfiguration, VoteResult } from './configuration.js';
import { HEALTH, type Health, type Message, type ReplicaId, type VoteReply, type VoteRequest } from './messages.js';
import type { RaftLog } from './raft-log.js';
import type { Role } from './ready.js';

/**
 * The election state of a replica: its election timer, its eligibility to campaign, and the votes of its latest
 * campaign. It exists in every role.
 */
export class CandidateState {
  /** This replica's disk health, which sets its election priority: the worse the health, the later it campaigns. */
  health: Health = 'healthy';
  /** False while the replica must neither vote nor campaign. See `RaftNode.setVotingEnabled`. */
  votingEnabled = true;
  readonly #config: RaftConfig;
  readonly #log: RaftLog;
  /** The configuration in which the latest round of vote requests started, and each voter's first response. */
  #voteConf: RaftConfiguration;
  readonly #votes = new Map<ReplicaId, boolean>();
  #electionElapsed = 0; // Ticks since the last leader message, granted vote or role change.
  #randomizedTimeout = 0;
  // The latest pre-vote request that was ignored because the leader seemed alive.
  #ignoredPreVote: VoteRequest | null = null;

  constructor(config: RaftConfig, log: RaftLog) {
    this.#config = config;
    this.#log = log;
    this.#voteConf = log.confs.current;
    this.resetElectionTimer();
  }

  tick(): void {
    this.#electionElapsed += 1;
  }

  /** Called when a message from the leader arrives. */
  resetElapsed(): void {
    this.#electionElapsed = 0;
  }

  // SAFETY: a follower starts an election as soon as its connection to the leader breaks.
  // Claim:   a leader whose process dies is replaced within a few round trips, without any risk to safety.
  // Why:     the follower starts with a pre-vote, which changes no state. Followers that are still in contact with the
  //          leader ignore it, so one broken connection does not depose the leader. If a quorum has lost contact, the
  //          result is an ordinary election. The old leader may still be running, but without a quorum in its term it
  //          can neither commit entries nor confirm reads.
  // Assumes: a new leader commits nothing while an earlier read lease may be in use (rule 5 in
  //          docs/internals/read-leases.md).
  // Tested:  transcripts/leader-dies*.txt, connection-reset.txt; test/unit/kv/leader-crash.test.ts.
  /**
   * Fast-forwards the election timer after the connection to the leader broke. A healthy replica may campaign
   * immediately, and a less healthy one a few heartbeats later.
   *
   * @returns The pre-vote request that was last ignored, if its sender's log is at least as up to date as the local
   *   log. That sender noticed the failure first, and should now get a response. Otherwise null.
   */
  onLeaderDisconnected(): VoteRequest | null {
    const { electionTicks, heartbeatTicks } = this.#config;
    const healthRank = HEALTH.indexOf(this.health);
    // `isElectionDue` adds `electionTicks` per health rank, so this leaves a wait of `heartbeatTicks` per rank.
    this.#electionElapsed = Math.max(
      this.#electionElapsed,
      this.#randomizedTimeout + healthRank * (electionTicks - heartbeatTicks),
    );
    const request = this.#ignoredPreVote;
    this.#ignoredPreVote = null;
    return request !== null && this.#log.isUpToDate(request.index, request.logTerm) ? request : null;
  }

  /**
   * Returns whether this pre-candidate should withdraw in favor of a concurrent one, to avoid a split vote. The replica
   * with the less up-to-date log withdraws; with equal logs, the one with the higher id does.
   *
   * @param m - A pre-vote request from a replica whose log is at least as up to date as the local log.
   */
  yieldsTo(m: VoteRequest): boolean {
    return m.from < this.#config.id || !(m.index === this.#log.last && m.logTerm === this.#log.lastTerm);
  }

  /** Restarts the election timer with a new timeout. The jitter keeps replicas from campaigning simultaneously. */
  resetElectionTimer(): void {
    this.#electionElapsed = 0;
    this.#randomizedTimeout = this.#config.electionTicks + this.#config.electionJitter();
  }

  /** Extends the current timeout beyond that of any healthy or degraded replica. */
  postponeElection(): void {
    this.#randomizedTimeout += (HEALTH.indexOf('degraded') + 1) * this.#config.electionTicks;
  }

  /**
   * Returns whether the election timeout has expired. Each health level below the best adds one election timeout, so
   * that healthier replicas campaign first. A sole voter does not wait.
   */
  isElectionDue(role: Role): boolean {
    const { allVoters } = this.#log.confs.current;
    // Once it is a candidate, a sole voter only waits for its own vote to become durable. One that cannot campaign
    // follows the timer, or it would forget on each tick the learner that is sending it the state.
    if (allVoters.length === 1 && allVoters[0] === this.#config.id && this.canCampaign) return role === 'follower';
    return this.#electionElapsed >= this.#randomizedTimeout + HEALTH.indexOf(this.health) * this.#config.electionTicks;
  }

  /**
   * The health that is reported to the leader. A replica with voting disabled reports 'stalled', so that the leader
   * does not transfer leadership to it.
   */
  get reportedHealth(): Health {
    return this.votingEnabled ? this.health : 'stalled';
  }

  get canCampaign(): boolean {
    // A group that was created by a split starts with data, which a replica with an empty log has not received yet.
    if (this.#config.needsInitialState === true && this.#log.last === 0) return false;
    return this.health !== 'stalled' && this.votingEnabled && (this.#isEligibleVoter || this.#isEligibleLearner);
  }

  // SAFETY: a learner campaigns in a group that may have committed nothing since the split which created it.
  // Claim:   a new shard finds a leader even if all its voters have skipped the split, and so have an empty log.
  // Why:     only a leader sends them the state, and they cannot campaign without it. The election is an ordinary one:
  //          the learner needs a quorum of the voters, and a voter that has a newer entry refuses it.
  // Assumes: the learner's own vote and log do not count towards any quorum.
  // Tested:  test/sim/scenarios/quorum-after-refusal.test.ts
  get #isEligibleLearner(): boolean {
    return this.#config.mayBeOnlySource?.() === true && this.#log.confs.current.includes(this.#config.id);
  }

  // SAFETY: a voter that is being removed may campaign until it learns that its removal is committed (Raft thesis,
  // §4.2.2).
  // Claim:   a configuration change never leaves a group in which no replica can win an election.
  // Why:     the entry that leaves the joint configuration may have reached only the outgoing voters. The other voters
  //          are still in the joint configuration and need the outgoing voters' votes, but are refused because their
  //          logs are shorter. An outgoing voter must therefore become leader, commit the entry and transfer
  //          leadership.
  // Assumes: that voter is elected under its latest configuration, in which its own vote does not count.
  // Tested:  transcripts/members-removed-voter-elected.txt
  get #isEligibleVoter(): boolean {
    const { confs, commit } = this.#log;
    const { id } = this.#config;
    return confs.current.isVoter(id) || (confs.index > commit && confs.at(confs.index - 1).isVoter(id));
  }

  /** Discards the votes of the previous round, and returns a request for each other voter. */
  startVoteRound(type: VoteRequest['type'], term: number, isTransfer: boolean): VoteRequest[] {
    const { confs, last: index, lastTerm: logTerm } = this.#log;
    const from = this.#config.id;
    this.#voteConf = confs.current;
    this.#votes.clear();
    const others = confs.current.allVoters.filter((id) => id !== from);
    return others.map((to) => ({ type, from, to, term, index, logTerm, isTransfer }));
  }

  recordVote(from: ReplicaId, granted: boolean): void {
    if (!this.#votes.has(from)) this.#votes.set(from, granted);
  }

  get voteResult(): VoteResult {
    return this.#voteConf.voteResult((id) => this.#votes.get(id));
  }

  /**
   * Returns whether `m` is a vote or pre-vote request that must be ignored because the current leader seems alive. This
   * keeps a replica that was partitioned from deposing the leader (Raft thesis, §4.2.3). Requests that result from a
   * leadership transfer are never ignored. An ignored pre-vote is remembered for `onLeaderDisconnected`.
   */
  shouldIgnoreVoteRequest(m: Message, role: Role, leader: ReplicaId): boolean {
    if ((m.type !== 'preVote' && m.type !== 'vote') || m.isTransfer || this.#config.checkQuorum === false) return false;
    const hasLiveLeader = role === 'leader' || (leader !== 0 && this.#electionElapsed < this.#config.electionTicks);
    if (hasLiveLeader && m.type === 'preVote') this.#ignoredPreVote = m;
    return hasLiveLeader;
  }
}

export function voteReply(m: VoteRequest, term: number, granted: boolean): VoteReply {
  return { type: m.type === 'vote' ? 'voteReply' : 'preVoteReply', from: m.to, to: m.from, term, granted };
}

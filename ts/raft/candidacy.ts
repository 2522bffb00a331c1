import type { RaftConfig } from './config.js';
import { Tally, voteRequests } from './election.js';
import { HEALTH, type Health, type Message, type ReplicaId, type VoteRequest } from './messages.js';
import type { Verdict } from './quorum.js';
import type { RaftLog } from './raft-log.js';
import type { Role } from './ready.js';

/** When a replica stands for election, whom it ignores for its leader's sake, and how its last election goes. */
export class Candidacy {
  /** Of this replica. The less fit it is, the longer it lets others stand first. */
  health: Health = 'well';
  /** false: it may have forgotten a vote. */
  allowed = true;
  readonly #config: RaftConfig;
  readonly #log: RaftLog;
  #tally: Tally;
  #elapsed = 0; // ticks since a leader was heard of, or a vote was given
  #timeout = 0;
  #unheard: VoteRequest | null = null; // the last one that was ignored for a leader's sake

  constructor(config: RaftConfig, log: RaftLog) {
    this.#config = config;
    this.#log = log;
    this.#tally = new Tally(log.confs.current);
    this.restart();
  }

  tick(): void {
    this.#elapsed += 1;
  }

  /** A leader was heard of. */
  rewind(): void {
    this.#elapsed = 0;
  }

  // SAFETY: a leader whose connection broke is given up at once.
  // Claim:   a process that dies is replaced within some round trips, and nothing is risked by it.
  // Why:     who notices asks for pre-votes, which change nothing. Followers that still hear the leader do not answer, so
  //          one broken connection does not depose it. If a majority has lost it, another one wins an ordinary election.
  //          The old leader may live, but without a majority in its term it neither commits nor confirms a read.
  // Rests:   there are no leases: every linearizable read needs a round.
  // Checked: transcripts/leader-dies*.txt, link-reset.txt; test/kv/leader-dies.test.ts.
  /**
   * The connection to the leader broke. Those who are fit to lead stand now, the others some heartbeats later.
   *
   * @returns the request of one who noticed earlier and was ignored, if its log is as complete as ours; or null
   */
  leaderGone(): VoteRequest | null {
    const { electionTicks, heartbeatTicks } = this.#config;
    const unfit = HEALTH.indexOf(this.health);
    this.#elapsed = Math.max(this.#elapsed, this.#timeout + unfit * (electionTicks - heartbeatTicks));
    const asked = this.#unheard;
    this.#unheard = null;
    return asked !== null && this.#log.isCoveredBy(asked.index, asked.logTerm) ? asked : null;
  }

  /**
   * Of two that ask for pre-votes at the same moment, one stops, or they would split the votes: the one with less in
   * its log, and of equals the one with the higher id.
   *
   * @param m - from one whose log is as complete as ours
   */
  yieldsTo(m: VoteRequest): boolean {
    return m.from < this.#config.id || !(m.index === this.#log.last && m.logTerm === this.#log.lastTerm);
  }

  /** A new attempt, with a new timeout. The jitter keeps replicas from standing all at once. */
  restart(): void {
    this.#elapsed = 0;
    this.#timeout = this.#config.electionTicks + this.#config.electionJitter();
  }

  /** Is it time to stand? Unfit replicas wait until those that are fit had their turn; nobody waits when there is nobody else. */
  isDue(role: Role): boolean {
    const { electors } = this.#log.confs.current;
    if (electors.length === 1 && electors[0] === this.#config.id) return role === 'follower';
    return this.#elapsed >= this.#timeout + HEALTH.indexOf(this.health) * this.#config.electionTicks;
  }

  /** What leaders are told: to call one that must not stand would be in vain. */
  get fitness(): Health {
    return this.allowed ? this.health : 'stalled';
  }

  get mayStand(): boolean {
    if (this.#config.needsState === true && this.#log.last === 0) return false;
    return this.health !== 'stalled' && this.allowed && this.#mayBeNeeded;
  }

  // SAFETY: a voter that is leaving stands for election, until it knows that the record without it is committed (thesis §4.2.2).
  // Claim:   a change of members never leaves a group in which nobody can win.
  // Why:     that record may have reached only those who leave. The others are still joint and need their votes, but do not get them,
  //          as their logs are shorter. So one of those who leave has to lead, commit the record, and hand over.
  // Rests:   it is elected by the configuration in force, in which its own vote does not count.
  // Checked: transcripts/members-leavers-know-more.txt
  get #mayBeNeeded(): boolean {
    const { confs, commit } = this.#log;
    const { id } = this.#config;
    return confs.current.decides(id) || (confs.index > commit && confs.at(confs.index - 1).decides(id));
  }

  /** Asks everybody else, and forgets what was answered before. */
  ask(type: VoteRequest['type'], term: number, handedOver: boolean): VoteRequest[] {
    this.#tally = new Tally(this.#log.confs.current);
    return voteRequests(type, this.#log, this.#config.id, term, handedOver);
  }

  record(from: ReplicaId, granted: boolean): void {
    this.#tally.record(from, granted);
  }

  get verdict(): Verdict {
    return this.#tally.verdict;
  }

  /**
   * A follower of a live leader does not hear candidates: one that was cut off must not depose it (thesis §4.2.3). Unless
   * that leader has asked for the election.
   */
  shieldsLeaderFrom(m: Message, role: Role, leader: ReplicaId): boolean {
    if ((m.type !== 'preVote' && m.type !== 'vote') || m.handedOver || this.#config.checkQuorum === false) return false;
    const shields = role === 'leader' || (leader !== 0 && this.#elapsed < this.#config.electionTicks);
    if (shields && m.type === 'preVote') this.#unheard = m;
    return shields;
  }
}

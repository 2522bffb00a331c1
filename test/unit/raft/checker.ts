import assert from 'node:assert/strict';
import type { HardState, ReplicaId } from '../../../ts/raft/index.js';
import type { ReplicaEvent, TestCluster, TestEntry, TestReplica, WireMessage } from './harness.js';

/**
 * Observes a test cluster and throws as soon as a safety property is violated: one from figure 3 of the Raft paper, or
 * one of the numbered safety rules in docs/internals/safety-rules.md.
 *
 * The simulated disks are the source of truth. A replica's state and messages are compared with the disk contents that
 * would survive a crash at that moment. A *record* is a log entry together with its payload, `text`. `replica.records`
 * is the whole log, `replica.disk.records` the durable one, and `disk.compacted` the last entry that compaction
 * removed.
 */
export class SafetyChecker {
  readonly #cluster: TestCluster;
  readonly #leaders = new Map<number, ReplicaId>(); // Keyed by term.
  readonly #entries = new Map<string, { readonly prevTerm: number; readonly text: string }>(); // Keyed by "term/index".
  readonly #committed: TestEntry[] = []; // Entry i is at position i - 1.
  readonly #votes = new Map<string, ReplicaId>(); // Durable votes, keyed by "replica/term".
  /** Each replica's last observed commit index. `raft` identifies the RaftNode instance, which a restart replaces. */
  readonly #lastCommits = new Map<ReplicaId, { readonly raft: object; readonly commit: number }>();
  /** For each read's `context`, the highest committed index and the number of echoes when it was requested. */
  readonly #readRequests = new Map<number, { readonly committed: number; readonly echoCount: number }>();
  #echoCount = 0;
  /** The value of `#echoCount` after a replica's latest echo of a read round, keyed by "replica/term". */
  readonly #lastEchoes = new Map<string, number>();
  checkedReads = 0;

  constructor(cluster: TestCluster) {
    this.#cluster = cluster;
  }

  /** The highest index that any replica has committed. */
  get committed(): number {
    return this.#committed.length;
  }

  /** Checks a message that a replica sends, a read that it confirms, or a Ready that it processes. */
  observe(event: ReplicaEvent): void {
    if (event.kind === 'send') {
      this.#checkSend(this.#cluster.replica(event.message.from), event.message);
      return;
    }
    const replica = this.#cluster.replica(event.id);
    if (event.kind === 'read') {
      if (event.result.index !== undefined) this.#checkRead(replica, event.result.context, event.result.index);
      return;
    }
    this.#checkLog(replica, event.records);
    this.#checkCommit(replica);
    this.#checkPersistedCommit(replica, event.ready.hardState);
  }

  onReadRequested(context: number): void {
    this.#readRequests.set(context, { committed: this.#committed.length, echoCount: this.#echoCount });
  }

  /** Checks the state of all replicas. Call it after every step. */
  check(): void {
    for (const replica of this.#cluster.replicas.values()) {
      this.#checkVote(replica);
      if (!replica.alive) continue;
      if (replica.raft.role === 'leader') this.#checkLeader(replica);
      this.#checkCommit(replica);
      this.#checkApplied(replica);
    }
  }

  /** Log Matching: an index and a term determine the entry's content and the term of the previous entry. */
  #checkLog(replica: TestReplica, records: readonly TestEntry[]): void {
    // `record.text` stands for the payload, which the Raft core never sees.
    for (const record of records) {
      const prevTerm = this.#termAt(replica.records, record.index - 1) ?? replica.disk.compacted.term;
      const firstSeen = this.#entries.get(`${record.term}/${record.index}`);
      if (firstSeen === undefined) this.#entries.set(`${record.term}/${record.index}`, { prevTerm, text: record.text });
      else
        assert.deepEqual(
          { prevTerm, text: record.text },
          firstSeen,
          `LogMatching: entry ${record.term}/${record.index} differs on replica ${replica.id}`,
        );
    }
  }

  /** Election Safety and Leader Completeness. */
  #checkLeader(replica: TestReplica): void {
    const { term } = replica.raft;
    const knownLeader = this.#leaders.get(term);
    assert.ok(
      knownLeader === undefined || knownLeader === replica.id,
      `ElectionSafety: replicas ${knownLeader} and ${replica.id} are both leader in term ${term}`,
    );
    if (knownLeader !== undefined) return;
    this.#leaders.set(term, replica.id);
    for (const record of this.#committed) {
      if (record.index <= replica.disk.compacted.index || record.term >= term) continue;
      const storedTerm = this.#termAt(replica.records, record.index);
      assert.equal(
        storedTerm,
        record.term,
        `LeaderCompleteness: leader ${replica.id} of term ${term} lacks ${record.term}/${record.index}`,
      );
    }
  }

  /** Checks that a committed entry never changes on any replica, and is durable on a quorum when first committed. */
  #checkCommit(replica: TestReplica): void {
    const { commit } = replica.raft;
    const last = this.#lastCommits.get(replica.id);
    if (last?.raft === replica.raft)
      assert.ok(commit >= last.commit, `the commit index of replica ${replica.id} decreased to ${commit}`);
    const checkedUpTo = last?.raft === replica.raft ? last.commit : replica.disk.compacted.index;
    this.#lastCommits.set(replica.id, { raft: replica.raft, commit });
    for (let index = checkedUpTo + 1; index <= commit; index++) {
      const record = this.#recordAt(replica.records, index);
      if (record === undefined) continue; // Already compacted. It was checked when it was committed.
      const committedEntry = this.#committed[index - 1];
      if (committedEntry === undefined) this.#checkNewlyCommitted(replica, record);
      else
        assert.equal(
          record.term,
          committedEntry.term,
          `CommittedImmutable: committed entry ${index} differs on replica ${replica.id}`,
        );
    }
  }

  #checkNewlyCommitted(replica: TestReplica, record: TestEntry): void {
    assert.equal(record.index, this.#committed.length + 1, 'entries were committed out of order');
    const storedOn = this.#replicasStoring(record);
    assert.equal(
      replica.raft.conf.voteResult((id) => storedOn.includes(id)),
      'won',
      `CommittedOnQuorum: replica ${replica.id} committed ${record.term}/${record.index}, which is durable only on [${storedOn.join(', ')}]`,
    );
    this.#committed.push(record);
  }

  #replicasStoring(record: TestEntry): ReplicaId[] {
    const hasStored = (replica: TestReplica) =>
      replica.disk.compacted.index >= record.index || this.#termAt(replica.disk.records, record.index) === record.term;
    return [...this.#cluster.replicas.values()].filter(hasStored).map((replica) => replica.id);
  }

  /** Safety rule 4: an applied entry is committed, and durable on the local disk. */
  #checkApplied(replica: TestReplica): void {
    const { applied, disk } = replica;
    const { index: compactedIndex, term: compactedTerm } = disk.compacted;
    if (compactedIndex > 0)
      assert.equal(
        compactedTerm,
        this.#committed[compactedIndex - 1]?.term,
        `replica ${replica.id} compacted up to ${compactedTerm}/${compactedIndex}, which is not a committed entry`,
      );
    assert.ok(
      replica.raft.firstIndex - 1 <= applied && applied <= replica.raft.commit,
      `the applied index of replica ${replica.id} is not between its compacted and commit indexes`,
    );
    if (applied <= compactedIndex) return;
    const term = this.#termAt(disk.records, applied);
    assert.equal(
      term,
      this.#committed[applied - 1]?.term,
      `safety rule 4: replica ${replica.id} applied entry ${applied}, which is not on its disk`,
    );
  }

  /** Checks that a replica casts at most one durable vote per term, even across crashes. */
  #checkVote(replica: TestReplica): void {
    const { term, vote } = replica.disk.hardState;
    // Zero means no vote.
    if (vote === 0) return;
    const key = `${replica.id}/${term}`;
    const firstVote = this.#votes.get(key) ?? vote;
    assert.equal(vote, firstVote, `replica ${replica.id} voted twice in term ${term}`);
    this.#votes.set(key, vote);
  }

  /** Safety rules 1 and 2: the term, vote and index that a message claims are durable on the sender's disk. */
  #checkSend(replica: TestReplica, message: WireMessage): void {
    const { hardState } = replica.disk;
    const description = `${message.type} from ${message.from} to ${message.to} in term ${message.term}`;
    // These messages carry a future term, which no replica has adopted yet.
    if (message.type === 'preVote' || (message.type === 'preVoteReply' && message.granted)) return;
    assert.ok(
      hardState.term >= message.term,
      `safety rule 1: ${description} was sent while the durable term is ${hardState.term}`,
    );
    if (message.type === 'readRoundReply') this.#checkEcho(replica, message.term, description);
    const expectedVote = message.type === 'voteReply' ? message.to : message.from;
    // A candidate or leader has voted for itself, and the sender of a granted vote for its recipient.
    const impliesVote =
      message.type === 'vote' ||
      message.type === 'append' ||
      message.type === 'heartbeat' ||
      message.type === 'readRound' ||
      (message.type === 'voteReply' && message.granted);
    if (impliesVote && hardState.term === message.term)
      assert.equal(hardState.vote, expectedVote, `safety rule 1: ${description} was sent before the vote was durable`);
    // Unlike in the Raft paper, a heartbeat reply also acknowledges the entries up to its `index`.
    if (message.type === 'heartbeatReply' || (message.type === 'appendReply' && message.granted))
      this.#checkAck(replica, message, description);
  }

  #checkEcho(replica: TestReplica, term: number, description: string): void {
    assert.equal(replica.raft.term, term, `${description} was sent in term ${replica.raft.term}`);
    this.#echoCount += 1;
    this.#lastEchoes.set(`${replica.id}/${term}`, this.#echoCount);
  }

  #checkAck(replica: TestReplica, message: WireMessage & { index: number }, description: string): void {
    if (message.index <= replica.disk.compacted.index) return;
    const storedTerm = this.#termAt(replica.disk.records, message.index);
    assert.ok(
      storedTerm !== undefined,
      `safety rule 2: ${description} acknowledges index ${message.index}, which is not durable`,
    );
    const leader = this.#cluster.replica(message.to);
    if (!leader.alive || leader.raft.role !== 'leader' || leader.raft.term !== message.term) return;
    assert.equal(
      storedTerm,
      // `termAt` returns 0 if the leader has compacted the entry, and then there is nothing to compare.
      leader.raft.termAt(message.index) || storedTerm,
      `safety rule 2: ${description} acknowledges index ${message.index}, which differs from the leader's entry`,
    );
  }

  /** Checks that the commit index in a hard state refers to a committed entry that is already on the same disk. */
  #checkPersistedCommit(replica: TestReplica, hardState: HardState | null): void {
    if (hardState === null || hardState.commit <= replica.disk.compacted.index) return;
    const term = this.#termAt(replica.disk.records, hardState.commit);
    assert.equal(
      term,
      this.#committed[hardState.commit - 1]?.term,
      `replica ${replica.id} persists commit index ${hardState.commit}, but that committed entry is not on its disk`,
    );
  }

  /**
   * Checks that a read's index covers everything that was committed before the read was requested, and that a quorum
   * has echoed the leader's term since then.
   */
  #checkRead({ id: leader, raft }: TestReplica, context: number, index: number): void {
    const request = this.#readRequests.get(context);
    assert.ok(request, `read ${context} was confirmed twice, or was not requested`);
    this.#readRequests.delete(context);
    assert.ok(
      index >= request.committed,
      `stale read ${context}: its index is ${index}, but ${request.committed} was committed before the request`,
    );
    const hasEchoed = (id: ReplicaId) => (this.#lastEchoes.get(`${id}/${raft.term}`) ?? 0) > request.echoCount;
    assert.equal(
      raft.conf.voteResult((id) => id === leader || hasEchoed(id)),
      'won',
      `read ${context} was confirmed without echoes from a quorum after the request`,
    );
    this.checkedReads += 1;
  }

  #recordAt(records: readonly TestEntry[], index: number): TestEntry | undefined {
    const first = records[0]?.index ?? 0;
    return records[index - first];
  }

  #termAt(records: readonly TestEntry[], index: number): number | undefined {
    return this.#recordAt(records, index)?.term;
  }
}

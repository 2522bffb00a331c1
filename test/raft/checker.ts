import assert from 'node:assert/strict';
import type { HardState, ReplicaId } from '../../ts/raft/index.js';
import type { Cluster, Event, Member, Record, WireMessage } from './harness.js';

/**
 * Observes a test cluster and throws as soon as a safety property is violated: one from figure 3 of the Raft paper, or
 * one of eraft's numbered safety rules.
 *
 * The simulated disks are the source of truth. A replica's state and messages are compared with the disk contents that
 * would survive a crash at that moment.
 */
export class Checker {
  readonly #cluster: Cluster;
  readonly #leaders = new Map<number, ReplicaId>(); // Keyed by term.
  readonly #entries = new Map<string, { readonly before: number; readonly text: string }>(); // Keyed by "term/index".
  readonly #committed: Record[] = []; // Entry i is at position i - 1.
  readonly #votes = new Map<string, ReplicaId>(); // Durable votes, keyed by "replica/term".
  readonly #commits = new Map<ReplicaId, { readonly node: object; readonly commit: number }>();
  // For each read context, the highest committed index when the read was requested.
  readonly #reads = new Map<number, number>();
  reads = 0;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** The highest index that any replica has committed. */
  get committed(): number {
    return this.#committed.length;
  }

  observe(e: Event): void {
    if (e.kind === 'send') {
      this.#checkSend(this.#cluster.member(e.message.from), e.message);
      return;
    }
    const member = this.#cluster.member(e.id);
    this.#checkLog(member, e.records);
    this.#checkCommit(member);
    this.#checkHint(member, e.ready.hardState);
    for (const { context, index } of e.ready.reads) this.#checkRead(context, index);
  }

  asked(context: number): void {
    this.#reads.set(context, this.#committed.length);
  }

  /** Checks the state of all replicas. Call it after every step. */
  check(): void {
    for (const member of this.#cluster.members.values()) {
      this.#checkVote(member);
      if (!member.alive) continue;
      if (member.node.role === 'leader') this.#checkLeader(member);
      this.#checkCommit(member);
      this.#checkApplied(member);
    }
  }

  /** Log Matching: an index and a term determine the entry's content and the term of the previous entry. */
  #checkLog(member: Member, records: readonly Record[]): void {
    for (const r of records) {
      const before = this.#termAt(member.records, r.index - 1) ?? member.disk.compacted.term;
      const known = this.#entries.get(`${r.term}/${r.index}`);
      if (known === undefined) this.#entries.set(`${r.term}/${r.index}`, { before, text: r.text });
      else assert.deepEqual({ before, text: r.text }, known, `LogMatching: entry ${r.term}/${r.index} differs on replica ${member.id}`);
    }
  }

  /** Election Safety and Leader Completeness. */
  #checkLeader(member: Member): void {
    const { term } = member.node;
    const known = this.#leaders.get(term);
    assert.ok(
      known === undefined || known === member.id,
      `ElectionSafety: replicas ${known} and ${member.id} are both leader in term ${term}`,
    );
    if (known !== undefined) return;
    this.#leaders.set(term, member.id);
    for (const r of this.#committed) {
      if (r.index <= member.disk.compacted.index || r.term >= term) continue;
      const held = this.#termAt(member.records, r.index);
      assert.equal(held, r.term, `LeaderCompleteness: leader ${member.id} of term ${term} lacks ${r.term}/${r.index}`);
    }
  }

  /** Checks that a committed entry never changes on any replica, and is durable on a quorum when first committed. */
  #checkCommit(member: Member): void {
    const { commit } = member.node;
    const last = this.#commits.get(member.id);
    if (last?.node === member.node) assert.ok(commit >= last.commit, `the commit index of replica ${member.id} decreased to ${commit}`);
    const from = last?.node === member.node ? last.commit : member.disk.compacted.index;
    this.#commits.set(member.id, { node: member.node, commit });
    for (let index = from + 1; index <= commit; index++) {
      const record = this.#at(member.records, index);
      if (record === undefined) continue; // Already compacted. It was checked when it was committed.
      const known = this.#committed[index - 1];
      if (known === undefined) this.#checkNewlyCommitted(member, record);
      else assert.equal(record.term, known.term, `CommittedImmutable: committed entry ${index} differs on replica ${member.id}`);
    }
  }

  #checkNewlyCommitted(member: Member, record: Record): void {
    assert.equal(record.index, this.#committed.length + 1, 'entries were committed out of order');
    const { last, holders } = { last: record.index, holders: this.#holdersOf(record) };
    assert.equal(
      member.node.conf.voteResult((id) => holders.includes(id)),
      'won',
      `CommittedOnQuorum: replica ${member.id} committed ${record.term}/${last}, which is durable only on [${holders.join(', ')}]`,
    );
    this.#committed.push(record);
  }

  #holdersOf(record: Record): ReplicaId[] {
    const holds = (m: Member) =>
      m.disk.compacted.index >= record.index || this.#termAt(m.disk.records, record.index) === record.term;
    return [...this.#cluster.members.values()].filter(holds).map((m) => m.id);
  }

  /** Safety rule 4: an applied entry is committed, and durable on the local disk. */
  #checkApplied(member: Member): void {
    const { applied, disk } = member;
    const { index, term: base } = disk.compacted;
    if (index > 0)
      assert.equal(base, this.#committed[index - 1]?.term, `replica ${member.id} compacted up to ${base}/${index}, which is not a committed entry`);
    assert.ok(member.node.firstIndex - 1 <= applied && applied <= member.node.commit, `the applied index of replica ${member.id} is not between its compacted and commit indexes`);
    if (applied <= index) return;
    const term = this.#termAt(disk.records, applied);
    assert.equal(term, this.#committed[applied - 1]?.term, `safety rule 4: replica ${member.id} applied entry ${applied}, which is not on its disk`);
  }

  /** Checks that a replica casts at most one durable vote per term, even across crashes. */
  #checkVote(member: Member): void {
    const { term, vote } = member.disk.hardState;
    if (vote === 0) return;
    const key = `${member.id}/${term}`;
    const known = this.#votes.get(key) ?? vote;
    assert.equal(vote, known, `replica ${member.id} voted twice in term ${term}`);
    this.#votes.set(key, vote);
  }

  /** Safety rules 1 and 2: the term, vote and index that a message asserts are durable on the sender's disk. */
  #checkSend(member: Member, m: WireMessage): void {
    const { hardState } = member.disk;
    const told = `${m.type} from ${m.from} to ${m.to} in term ${m.term}`;
    if (m.type === 'preVote' || (m.type === 'preVoteReply' && m.granted)) return;
    assert.ok(hardState.term >= m.term, `safety rule 1: ${told} was sent while the durable term is ${hardState.term}`);
    const promised = m.type === 'voteReply' ? m.to : m.from;
    const votes =
      m.type === 'vote' || m.type === 'append' || m.type === 'heartbeat' || (m.type === 'voteReply' && m.granted);
    if (votes && hardState.term === m.term)
      assert.equal(hardState.vote, promised, `safety rule 1: ${told} was sent before the vote was durable`);
    if (m.type === 'heartbeatReply' || (m.type === 'appendReply' && m.granted)) this.#checkPromise(member, m, told);
  }

  #checkPromise(member: Member, m: WireMessage & { index: number }, told: string): void {
    if (m.index <= member.disk.compacted.index) return;
    const held = this.#termAt(member.disk.records, m.index);
    assert.ok(held !== undefined, `safety rule 2: ${told} acknowledges index ${m.index}, which is not durable`);
    const leader = this.#cluster.member(m.to);
    if (!leader.alive || leader.node.role !== 'leader' || leader.node.term !== m.term) return;
    assert.equal(
      held,
      leader.node.termAt(m.index) || held,
      `safety rule 2: ${told} acknowledges index ${m.index}, which differs from the leader's entry`,
    );
  }

  /** Checks that the commit index in a hard state refers to a committed entry that is already on the same disk. */
  #checkHint(member: Member, hardState: HardState | null): void {
    if (hardState === null || hardState.commit <= member.disk.compacted.index) return;
    const term = this.#termAt(member.disk.records, hardState.commit);
    assert.equal(
      term,
      this.#committed[hardState.commit - 1]?.term,
      `replica ${member.id} persists commit index ${hardState.commit}, but that committed entry is not on its disk`,
    );
  }

  #checkRead(context: number, index: number): void {
    const asked = this.#reads.get(context) ?? 0;
    assert.ok(index >= asked, `stale read ${context}: its index is ${index}, but ${asked} was committed before the request`);
    this.reads += 1;
  }

  #at(records: readonly Record[], index: number): Record | undefined {
    const first = records[0]?.index ?? 0;
    return records[index - first];
  }

  #termAt(records: readonly Record[], index: number): number | undefined {
    return this.#at(records, index)?.term;
  }
}

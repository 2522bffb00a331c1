// Tests the conditions under which a replica with a corrupt log may vote again. It first learns the current terms of
// its recovery quorum from their hellos. It then catches up from the leader, and finally persists a vote for that
// leader, so that it cannot vote twice in the term.
//
// `repair.advance(replica, isPersisted)` returns true if the repair moved to its next phase. `isPersisted` says whether
// all Raft state is durable.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RecoveryQuorum } from '../../../ts/multiraft/membership/recovery-quorum.js';
import { LogRepair } from '../../../ts/multiraft/membership/repair.js';
import type { Replica } from '../../../ts/multiraft/replica.js';
import type { PeerHello } from '../../../ts/proto/peer-hello.js';
import type { Append, Message } from '../../../ts/raft/messages.js';
import { RaftNode } from '../../../ts/raft/raft-node.js';
import { goldenFile } from '../../support/golden.js';

const assertGolden = goldenFile(import.meta.url);

/**
 * A corruption report. The `highest` fields are the highest index and term of which the disk still has evidence, and
 * the vote in that term. `known` is false if the extent of the loss is unknown. `storeAhead` is true if the state
 * machine had applied entries beyond the end of the log.
 */
const CORRUPTION = {
  description: 'frame 7 of 0000000000000001.log',
  highestIndex: 9,
  highestTerm: 3,
  highestTermVote: 0,
  known: false,
  storeAhead: false,
};

function hello(node: number, term: number, overrides: Partial<PeerHello> = {}): PeerHello {
  return {
    version: '1.2.3',
    levelMax: 1,
    bootstrapId: '',
    cluster: undefined,
    node,
    directoryId: '',
    to: 1,
    clientAddress: undefined,
    peerAddress: undefined,
    isUninitialized: false,
    knownDirectoryId: null,
    incarnation: '1'.repeat(16),
    knownIncarnations: [],
    confirmedIncarnation: null,
    members: [],
    nextId: undefined,
    frameBytesMax: 0,
    labels: {},
    term,
    isLogDamaged: false,
    hasHeardIntactQuorum: false,
    voters: [1, 2, 3],
    outgoing: [],
    ...overrides,
  };
}

/** Returns the recovery quorum of replica 1 in a group of `n` whose membership has never changed. */
function initialQuorumOf(n: number): RecoveryQuorum {
  return new RecoveryQuorum(1, { members: Array.from({ length: n }, (_, i) => i + 1), nextId: undefined });
}

/** Returns replica 1 of three, under repair. Its readable log ends with entry 4 of term 2. */
function replicaUnderRepair(commitIndex = 4): { raft: RaftNode; repair: LogRepair } {
  const raft = new RaftNode(
    {
      id: 1,
      electionTicks: 10,
      heartbeatTicks: 1,
      electionJitter: () => 0,
      inflightMessagesMax: 8,
      inflightBytesMax: 1_000,
      appendBytesMax: 1_000,
      uncommittedBytesMax: 1_000,
      catchUpBytesPerTick: 1_000_000,
      catchUpBytesMax: 1_000,
      noopEntryBytes: 10,
    },
    {
      hardState: { term: 2, vote: 0, commit: commitIndex },
      compactedIndex: 0,
      compactedTerm: 0,
      // Entries from index 1 on have term 2.
      termRuns: [[1, 2]],
      sizes: [10, 10, 10, 10],
      confs: [[0, { voters: [1, 2, 3], outgoing: [], learners: [] }]],
      appliedIndex: 0,
    },
  );
  raft.setVotingEnabled(false);
  return { raft, repair: new LogRepair(CORRUPTION, initialQuorumOf(3)) };
}

/** Returns an append from the leader, replica 2, with entries 5 to `last` of `term`. */
function append(term: number, last: number, commit: number): Append {
  const entries = Array.from({ length: last - 4 }, (_, i) => ({ index: 5 + i, term, bytes: 10 }));
  const envelope = { from: 2, to: 1, term, session: 1, commit, compactionLimit: 0 };
  return { type: 'append', ...envelope, index: 4, logTerm: 2, entries, last };
}

/** Delivers a message and completes the resulting writes. */
function deliver(raft: RaftNode, repair: LogRepair, m: Message): void {
  repair.onMessage(m);
  raft.step(m);
  persistAll(raft);
}

/** Returns the part of a replica that log repair uses, with the current state of `raft`. */
function asReplica(raft: RaftNode): Replica {
  const { term, leader, commit: commitIndex, durableIndex } = raft;
  const methods = { termAt: raft.termAt.bind(raft), setVotingEnabled: raft.setVotingEnabled.bind(raft) };
  return { term, leader, commitIndex, durableIndex, ...methods } as Replica;
}

function persistAll(raft: RaftNode): void {
  while (raft.hasReady()) {
    const { persist } = raft.ready();
    if (persist !== null) raft.onDurable(persist);
  }
}

function grantsVote(raft: RaftNode, from: number, term: number): boolean {
  raft.step({ type: 'vote', from, to: 1, term, index: 100, logTerm: term, isTransfer: false });
  const { sendNow, sendWhenDurable } = raft.ready();
  return [...sendNow, ...sendWhenDurable].some((m) => m.type === 'voteReply' && m.granted);
}

test('a replica without corruption needs no repair', () => {
  const { raft } = replicaUnderRepair();
  const repair = new LogRepair(undefined, initialQuorumOf(3));
  assert.deepEqual([repair.phase, repair.problem, repair.advance(asReplica(raft), true)], ['intact', undefined, false]);
});

test('a replica under repair waits for its recovery quorum, and then enters the highest reported term', () => {
  const { raft, repair } = replicaUnderRepair();
  repair.onHello(hello(2, 5));
  repair.onHello(hello(2, 6));
  repair.onHello(hello(3, 9, { isLogDamaged: true }));
  repair.onHello(hello(3, 9, { isUninitialized: true }));
  assert.equal(
    repair.advance(asReplica(raft), true),
    false,
    'a peer counts only once, and not at all if it is uninitialized or under repair',
  );
  assertGolden('waiting for replica 3', String(repair.problem));
  repair.onHello(hello(3, 4));
  assert.equal(repair.advance(asReplica(raft), true), true);
  assert.deepEqual([repair.phase, raft.term], ['catchingUp', 6]);
});

test("a term found in the corrupt part of the log is used if it is higher than the peers' terms", () => {
  const { raft, repair } = replicaUnderRepair();
  repair.onHello(hello(2, 1));
  repair.onHello(hello(3, 1));
  repair.advance(asReplica(raft), true);
  assert.equal(raft.term, CORRUPTION.highestTerm);
});

test("the repair ends once the replica has the leader's committed entries and configuration, and its vote is durable", () => {
  const { raft, repair } = replicaUnderRepair();
  for (const peer of [2, 3]) repair.onHello(hello(peer, 6));
  repair.advance(asReplica(raft), true);
  persistAll(raft);

  deliver(raft, repair, append(6, 7, 4));
  assert.equal(
    repair.advance(asReplica(raft), true),
    false,
    'no entry of term 6 is committed, so the commit index may be stale',
  );
  assert.equal(grantsVote(raft, 3, 6), false, 'no vote is granted during the repair');

  deliver(raft, repair, append(6, 7, 9));
  assert.equal(raft.commit, 7);
  assert.equal(repair.advance(asReplica(raft), true), false, 'the committed entries 8 and 9 are still missing');

  deliver(raft, repair, append(6, 9, 9));
  // Reports that the committed configuration at this index is now current. Only one that is newer than the replica's
  // old commit index, 4, counts.
  repair.onConfAdopted(4);
  assert.equal(repair.advance(asReplica(raft), true), false, 'the lost entries may have changed the configuration');
  repair.onConfAdopted(9);
  assert.equal(repair.advance(asReplica(raft), true), true);
  assert.equal(repair.phase, 'persisting');
  assert.equal(repair.advance(asReplica(raft), false), false, 'the vote for this term is not durable yet');
  persistAll(raft);
  assert.equal(grantsVote(raft, 3, 6), false, 'the vote for this term is reserved for the leader');
  assert.equal(repair.advance(asReplica(raft), true), true);
  assert.deepEqual([repair.phase, repair.problem], ['intact', undefined]);
  for (let i = 0; i < 20; i++) raft.tick();
  assert.equal(grantsVote(raft, 3, 99), true, 'the replica votes normally in a later term');
});

test('a configuration entry from the leader completes the catch-up, even at an index below the old end of the log', () => {
  const { raft, repair } = replicaUnderRepair(1);
  for (const peer of [2, 3]) repair.onHello(hello(peer, 6));
  repair.advance(asReplica(raft), true);
  persistAll(raft);
  // These replace the uncommitted entries 2 to 4.
  const entries = [2, 3].map((index) => ({ index, term: 6, bytes: 10 }));
  deliver(raft, repair, { ...append(6, 4, 3), index: 1, entries, last: 3 });
  assert.deepEqual([raft.lastIndex, raft.commit], [3, 3]);
  repair.onConfAdopted(3);
  assert.equal(repair.advance(asReplica(raft), true), true);
  assert.equal(repair.phase, 'persisting');
});

test("the commit index on the replica's own disk does not complete the repair", () => {
  const { raft, repair } = replicaUnderRepair();
  for (const peer of [2, 3]) repair.onHello(hello(peer, 2));
  repair.advance(asReplica(raft), true);
  persistAll(raft);
  // The heartbeat's commit index equals the replica's own. But the leader may have committed further entries, counting
  // acknowledgements for entries that the replica has since lost.
  const heartbeat = { from: 2, to: 1, term: 3, session: 1, commit: 4, compactionLimit: 0 } as const;
  raft.step({ type: 'heartbeat', ...heartbeat });
  assert.deepEqual([raft.leader, raft.commit, repair.advance(asReplica(raft), true)], [2, 4, false]);
});

test("a commit index from an earlier term's leader does not complete the repair", () => {
  const { raft, repair } = replicaUnderRepair();
  for (const peer of [2, 3]) repair.onHello(hello(peer, 6));
  repair.advance(asReplica(raft), true);
  persistAll(raft);
  // Only the repair sees this commit index of term 6. The entries then arrive from the leader of term 7.
  repair.onMessage(append(6, 6, 6));
  deliver(raft, repair, append(7, 6, 4));
  assert.equal(repair.advance(asReplica(raft), true), false);
});

test('if the extent of the loss is unknown, the recovery quorum consists of all peers', () => {
  const peersNeeded = (known: boolean): number => {
    const repair = new LogRepair({ ...CORRUPTION, known }, initialQuorumOf(5));
    for (let peer = 2; ; peer++) {
      repair.onHello(hello(peer, 3));
      if (repair.advance(asReplica(replicaUnderRepair().raft), true)) return peer - 1;
    }
  };
  assert.deepEqual([peersNeeded(true), peersNeeded(false)], [3, 4]);
});

/** Returns replica 1 of five under repair, and a function that passes it a hello from a cluster with these voters. */
function oneOfFive(voters = [1, 2, 3, 4, 5], outgoing: number[] = []) {
  const repair = new LogRepair(CORRUPTION, initialQuorumOf(5));
  const hear = (node: number, term: number, overrides: Partial<PeerHello> = {}): boolean =>
    repair.onHello(hello(node, term, { members: [1, 2, 3, 4, 5], nextId: 7, voters, outgoing, ...overrides }));
  return { raft: replicaUnderRepair().raft, repair, hear };
}

const DAMAGED_WITH_QUORUM = { isLogDamaged: true, hasHeardIntactQuorum: true };

test('a damaged peer counts once it has heard from an intact quorum, and its term is entered', () => {
  const { raft, repair, hear } = oneOfFive();
  const mustAnnounce = [2, 3, 4].map((peer) => hear(peer, 6));
  assert.deepEqual(mustAnnounce, [false, false, true]);
  assert.deepEqual(repair.helloFields(raft.term), { term: 6, ...DAMAGED_WITH_QUORUM });
  // Replica 5 may have won term 7 with this replica's forgotten vote, after the other three had responded.
  hear(5, 2, { isLogDamaged: true });
  assert.equal(repair.advance(asReplica(raft), true), false);
  hear(5, 7, DAMAGED_WITH_QUORUM);
  assert.equal(repair.advance(asReplica(raft), true), true);
  assert.equal(raft.term, 7);
});

test('damaged peers do not count unless the intact ones are a quorum of the old and of the new voters', () => {
  const advances = (voters: number[], outgoing: number[]): boolean => {
    const { raft, repair, hear } = oneOfFive(voters, outgoing);
    for (const peer of [2, 3, 4]) hear(peer, 6);
    hear(5, 6, DAMAGED_WITH_QUORUM);
    return repair.advance(asReplica(raft), true);
  };
  assert.equal(advances([1, 2, 3], [2, 3, 5]), true);
  assert.equal(advances([1, 2, 5], []), false, 'the intact learners 3 and 4 are no substitute for voters');
  assert.equal(advances([1, 2, 3], [1, 2, 5]), false);
});

test('a lagging peer with an obsolete configuration is left out of the intact quorum, and cannot be part of it', () => {
  const hasHeard = (voters: number[]): boolean => {
    const { raft, repair, hear } = oneOfFive(voters);
    hear(4, 6, { voters: [6] });
    for (const peer of [2, 3]) hear(peer, 6);
    return repair.helloFields(raft.term).hasHeardIntactQuorum;
  };
  assert.deepEqual([hasHeard([1, 2, 3]), hasHeard([1, 2, 4])], [true, false]);
});

test('after a membership change, the recovery quorum consists of all current members and no removed ones', () => {
  const recoveryQuorum = initialQuorumOf(3);
  const repair = new LogRepair({ ...CORRUPTION, known: true }, recoveryQuorum);
  const { raft } = replicaUnderRepair();
  // Replica 3 was replaced by 4, which is unreachable. Replica 5 has joined, but replica 2 does not know yet that this
  // is committed, so its `nextId` is still 5.
  repair.onHello(hello(2, 7, { members: [1, 2, 4, 5], nextId: 5 }));
  assert.equal(repair.advance(asReplica(raft), true), false);
  assertGolden('waiting for replicas 4 and 5', String(repair.problem));
  repair.onHello(hello(5, 9, { members: [1, 2, 4, 5], nextId: 6 }));
  assert.equal(repair.advance(asReplica(raft), true), false);
  repair.onHello(hello(2, 9, { members: [1, 2, 5], nextId: 6 })); // Replica 4 has been removed since.
  // Replica 5 does not know that yet, so it could still elect replica 4 together with the forgotten vote.
  assert.equal(repair.advance(asReplica(raft), true), false);
  assertGolden('waiting for replica 5 to confirm a removal', String(repair.problem));
  repair.onHello(hello(5, 10, { members: [1, 2, 5], nextId: 6 }));
  assert.equal(repair.advance(asReplica(raft), true), true);
  assert.equal(raft.term, 10);
});

// The conditions under which a node deletes its store. Each row changes the facts of a case that allows the discard.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type DiscardBlocker,
  discardBlocker,
  type ReplicaFacts,
  type StoreFacts,
} from '../../../ts/multiraft/damage/discard-decision.js';
import { chooseSources, type LeaderFacts } from '../../../ts/multiraft/damage/discard-sources.js';
import { RaftConfiguration } from '../../../ts/raft/configuration.js';

const copy = (replica: number, index: number) => ({ replica, index });
/** The term of the leader has begun at index 10. */
const SOURCES = { term: 5, index: 10, members: [1, 2, 3] };

/** A replica on node 1, whose log has the entries after 20, and whose store is flushed up to 30. */
const REPLICA: ReplicaFacts = {
  isInstallingSnapshot: false,
  hasHadState: true,
  hasConflict: false,
  hasNoEntrySinceSplit: false,
  term: 5,
  hasLeader: true,
  compactedIndex: 20,
  flushedIndex: 30,
  sources: SOURCES,
  copies: [copy(2, 40)],
};
const NEW = { hasHadState: false, hasLeader: false, sources: undefined, copies: [] };
const JUST_SPLIT = { hasNoEntrySinceSplit: true, hasLeader: false, sources: undefined };

const DISCARD = undefined;
type Row = [condition: string, changes: Partial<ReplicaFacts & StoreFacts>, expected: DiscardBlocker | typeof DISCARD];

const DECISIONS: Row[] = [
  ['a member that the leader has named confirms a current copy', {}, DISCARD],

  ['the store has data of a retained replica', { hasRetainedReplicas: true }, 'retainedReplica'],
  ['a split has created a shard that does not run yet', { hasUnreportedSplitChild: true }, 'unreportedSplit'],
  ['a replica is installing a snapshot', { isInstallingSnapshot: true }, 'installingSnapshot'],
  ['a leader has contradicted committed entries', { hasConflict: true }, 'conflict'],

  ['no peer has confirmed a copy', { copies: [] }, 'noCopy'],
  ['the copy is at the flushed index', { copies: [copy(2, 30)] }, DISCARD],
  ['the copy is before the flushed index', { copies: [copy(2, 29)] }, 'copyBehindLog'],
  ['the log begins directly after the copy', { compactedIndex: 40 }, DISCARD],
  ['an entry is in neither the copy nor the log', { compactedIndex: 41 }, 'copyBehindLog'],

  ['the replica knows no leader', { hasLeader: false }, 'noLeader'],
  ['no leader has responded', { sources: undefined }, 'noSourcesInTerm'],
  ['only the leader of an earlier term has responded', { term: 6 }, 'noSourcesInTerm'],
  ['the leader of a later term has responded', { term: 4 }, DISCARD],
  ['the leader has not named the member with the copy', { copies: [copy(4, 40)] }, 'noCopyApproved'],
  ['the copy is at the index that the leader requires', { sources: { ...SOURCES, index: 40 } }, DISCARD],
  ['the copy is before the index that the leader requires', { sources: { ...SOURCES, index: 41 } }, 'noCopyApproved'],

  ['one of several copies meets all conditions', { copies: [copy(4, 40), copy(2, 29), copy(3, 40)] }, DISCARD],
  ['one copy is named, and only another is current', { copies: [copy(2, 29), copy(4, 40)] }, 'noCopyApproved'],

  ['a replica without a leader or a copy has never had data', NEW, DISCARD],
  ['a replica is installing its first snapshot', { ...NEW, isInstallingSnapshot: true }, 'installingSnapshot'],

  ['a shard without an entry since its split has a copy, but no leader', JUST_SPLIT, DISCARD],
  ['a shard without an entry since its split has no copy', { ...JUST_SPLIT, copies: [] }, 'noCopy'],
  ['a shard without an entry since its split has an old copy', { ...JUST_SPLIT, flushedIndex: 41 }, 'copyBehindLog'],
  ['a shard without an entry since its split has a conflict', { ...JUST_SPLIT, hasConflict: true }, 'conflict'],
];

for (const [condition, changes, expected] of DECISIONS)
  test(`the store is ${expected === DISCARD ? 'discarded' : 'kept'} if ${condition}`, () => {
    const { hasRetainedReplicas = false, hasUnreportedSplitChild = false } = changes;
    const changed = { ...REPLICA, ...changes };
    // One replica suffices to keep the store, whatever its position.
    for (const replicas of [[changed], [changed, REPLICA], [REPLICA, changed]])
      assert.equal(discardBlocker({ replicas, hasRetainedReplicas, hasUnreportedSplitChild }), expected);
  });

const conf = (voters: number[], outgoing: number[] = [], learners: number[] = []) =>
  new RaftConfiguration({ voters, outgoing, learners });

/** Replica 1 leads, and has committed its whole log. Another node asks. */
const LEADER: LeaderFacts = {
  termStartIndex: 10,
  commitIndex: 15,
  lastIndex: 15,
  latestConf: conf([1, 2, 3]),
  isCommittedConfJoint: false,
  needingSnapshot: [],
  damaged: [],
  takingEntries: [1, 2, 3],
  requester: { isLeader: false, needsSnapshot: false },
};
/** The leader has yet to commit an entry in its term, and voter 3 needs a snapshot. */
const NO_COMMIT = { commitIndex: 8, needingSnapshot: [3], takingEntries: [1, 2] };
/** Voter 4 is being replaced by voter 3. */
const MOVE = { latestConf: conf([1, 2, 3], [1, 2, 4]) };
const FROM_LAGGING = { requester: { isLeader: false, needsSnapshot: true } };
/** The leader itself asks. It has an uncommitted entry, voter 2 is down, and voter 3 needs a snapshot. */
const OWN = {
  requester: { isLeader: true, needsSnapshot: false },
  lastIndex: 16,
  needingSnapshot: [3],
  takingEntries: [1],
};

const WAIT = undefined;
const named = (index: number, ...members: number[]) => ({ index, members });

const RESPONSES: [condition: string, changes: Partial<LeaderFacts>, expected: ReturnType<typeof chooseSources>][] = [
  ['it has committed an entry in its term', {}, named(10, 1, 2, 3)],
  ['it has committed only the first entry of its term', { commitIndex: 10 }, named(10, 1, 2, 3)],
  ['its group has a learner', { latestConf: conf([1, 2, 3], [], [4]) }, named(10, 1, 2, 3, 4)],
  ['it has committed a joint configuration', { ...MOVE, isCommittedConfJoint: true }, named(10, 1, 2, 3, 4)],

  ['it has no commit in its term', { commitIndex: 9 }, WAIT],
  ['it has no commit in its term, and a voter needs a snapshot', NO_COMMIT, named(8, 1, 2, 3)],
  ['it knows of no commit at all, and a voter needs a snapshot', { ...NO_COMMIT, commitIndex: 0 }, named(1, 1, 2, 3)],

  ['an earlier leader may have proposed the end of a move', { ...NO_COMMIT, ...MOVE }, named(8, 1, 2, 3)],
  [
    'the requester cannot have the joint configuration',
    { ...NO_COMMIT, ...MOVE, ...FROM_LAGGING },
    named(8, 1, 2, 3, 4),
  ],
  [
    'no quorum can have the joint configuration',
    { ...NO_COMMIT, ...MOVE, needingSnapshot: [2, 3] },
    named(8, 1, 2, 3, 4),
  ],
  [
    'the requester needs a snapshot, but the joint configuration is committed',
    { ...NO_COMMIT, ...MOVE, ...FROM_LAGGING, isCommittedConfJoint: true },
    named(8, 1, 2, 3),
  ],

  ['its quorum needs a snapshot, and it asks itself', OWN, WAIT],
  ['its quorum needs a snapshot, and another node asks', { ...OWN, ...FROM_LAGGING }, named(10, 1, 2, 3)],
  ['it asks itself, and its whole log is committed', { ...OWN, commitIndex: 16 }, named(10, 1, 2, 3)],
  ['it asks itself, and no voter needs a snapshot', { ...OWN, needingSnapshot: [] }, named(10, 1, 2, 3)],
  ['it asks itself, and the voter that needs a snapshot is damaged', { ...OWN, damaged: [3] }, named(10, 1, 2, 3)],
  ['it asks itself, and a quorum takes its entries', { ...OWN, takingEntries: [1, 2] }, named(10, 1, 2, 3)],
  ['it asks itself, and that quorum has a damaged voter', { ...OWN, takingEntries: [1, 2], damaged: [2] }, WAIT],
];

for (const [condition, changes, expected] of RESPONSES)
  test(`a leader names ${expected?.members.join(', ') ?? 'no sources'} if ${condition}`, () => {
    assert.deepEqual(chooseSources({ ...LEADER, ...changes }), expected);
  });

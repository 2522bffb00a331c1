// Inputs that cannot occur if all replicas follow the protocol. The Raft core throws an InvariantError for them.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type Append, InvariantError, type Message, RaftNode } from '../../../ts/raft/index.js';
import { confWithVoters, DEFAULT_CONFIG, diskWith, initialStateOf, type WireMessage } from './harness.js';

describe('invariant violations', () => {
  /**
   * Builds an append to replica 1. `index` is the index before its entries, and `last` is the index of its last entry.
   */
  const append = (overrides: Partial<Append>): Message => ({
    ...{ type: 'append', from: 2, to: 1, term: 2, session: 1, commit: 0, compactionLimit: 0 },
    ...{ index: 0, logTerm: 0, entries: [], last: 0, ...overrides },
  });
  /** Returns replica 1, in term 2, with two committed entries of term 1. */
  const newRaft = () => {
    const disk = diskWith([1, 1], { term: 2, vote: 0, commit: 2 });
    return new RaftNode({ ...DEFAULT_CONFIG, id: 1 }, initialStateOf(disk));
  };

  test('an append from a second leader in the same term throws', () => {
    const raft = newRaft();
    raft.step(append({}));
    assert.throws(() => raft.step(append({ from: 3 })), InvariantError);
  });

  test('an append that conflicts with a committed entry throws', () => {
    const entries = [{ index: 2, term: 2, bytes: 100 }];
    assert.throws(() => newRaft().step(append({ index: 1, logTerm: 1, entries, last: 2 })), InvariantError);
  });

  test('an append whose entries have a gap, or do not end at its last index, throws', () => {
    const gap = [{ index: 5, term: 2, bytes: 100 }];
    assert.throws(() => newRaft().step(append({ index: 2, logTerm: 1, entries: gap, last: 3 })), InvariantError);
    assert.throws(() => newRaft().step(append({ index: 2, logTerm: 1, last: 3 })), InvariantError);
  });

  test('a message addressed to another replica throws', () => {
    const misaddressed: WireMessage = {
      type: 'vote',
      from: 2,
      to: 3,
      term: 1,
      index: 0,
      logTerm: 0,
      isTransfer: false,
    };
    assert.throws(() => newRaft().step(misaddressed), InvariantError);
  });

  test('the constructor throws if a RaftConfig value is out of range', () => {
    const disk = initialStateOf(diskWith([], { term: 0, vote: 0, commit: 0 }));
    const config = { ...DEFAULT_CONFIG, id: 1 };
    for (const invalid of [{ id: 0 }, { electionTicks: 1 }, { inflightMessagesMax: 0 }]) {
      assert.throws(() => new RaftNode({ ...config, ...invalid }, disk), InvariantError);
    }
  });

  test('the constructor throws if the configuration has no voters, a duplicate id or id 0', () => {
    const disk = diskWith([], { term: 0, vote: 0, commit: 0 });
    for (const conf of [
      confWithVoters(),
      confWithVoters(1, 1),
      confWithVoters(0),
      { ...confWithVoters(1, 2), learners: [2] },
    ]) {
      assert.throws(() => new RaftNode({ ...DEFAULT_CONFIG, id: 1 }, initialStateOf(disk, conf)), InvariantError);
    }
  });

  test('the constructor throws if the initial state is inconsistent', () => {
    const config = { ...DEFAULT_CONFIG, id: 1 };
    const valid = initialStateOf(diskWith([1, 2], { term: 2, vote: 0, commit: 1 }));
    for (const invalid of [
      { hardState: { term: 1, vote: 0, commit: 1 } }, // The log has an entry from a later term.
      { hardState: { term: 2, vote: 0, commit: 3 } }, // The commit index is beyond the end of the log.
      // `termRuns` gives the log's terms as [first index, term] pairs. These two values leave index 1 without a term.
      { termRuns: [] },
      { termRuns: [[2, 1]] as const },
    ]) {
      assert.throws(() => new RaftNode(config, { ...valid, ...invalid }), InvariantError);
    }
  });
});

// Inputs that cannot occur if all replicas follow the protocol. The Raft core throws an InvariantError for them.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type Append, InvariantError, type Message, RaftNode } from '../../ts/raft/index.js';
import { CONFIG_DEFAULT, diskWith, group, initialOf, type WireMessage } from './harness.js';

describe('invariant violations', () => {
  const append = (o: Partial<Append>): Message => ({
    ...{ type: 'append', from: 2, to: 1, term: 2, session: 1, commit: 0, compactionLimit: 0, round: 0 },
    ...{ index: 0, logTerm: 0, entries: [], last: 0, ...o },
  });
  const node = () => {
    const disk = diskWith([1, 1], { term: 2, vote: 0, commit: 2 });
    return new RaftNode({ ...CONFIG_DEFAULT, id: 1 }, initialOf(disk));
  };

  test('an append from a second leader in the same term throws', () => {
    const replica = node();
    replica.step(append({}));
    assert.throws(() => replica.step(append({ from: 3 })), InvariantError);
  });

  test('an append that conflicts with a committed entry throws', () => {
    const entries = [{ index: 2, term: 2, bytes: 100 }];
    assert.throws(() => node().step(append({ index: 1, logTerm: 1, entries, last: 2 })), InvariantError);
  });

  test('an append whose entries have a gap, or do not end at its last index, throws', () => {
    const gap = [{ index: 5, term: 2, bytes: 100 }];
    assert.throws(() => node().step(append({ index: 2, logTerm: 1, entries: gap, last: 3 })), InvariantError);
    assert.throws(() => node().step(append({ index: 2, logTerm: 1, last: 3 })), InvariantError);
  });

  test('a message addressed to another replica throws', () => {
    const stray: WireMessage = { type: 'vote', from: 2, to: 3, term: 1, index: 0, logTerm: 0, isTransfer: false };
    assert.throws(() => node().step(stray), InvariantError);
  });

  test('the constructor throws if a RaftConfig value is out of range', () => {
    const disk = initialOf(diskWith([], { term: 0, vote: 0, commit: 0 }));
    const config = { ...CONFIG_DEFAULT, id: 1 };
    for (const wrong of [{ id: 0 }, { electionTicks: 1 }, { inflightMessagesMax: 0 }]) {
      assert.throws(() => new RaftNode({ ...config, ...wrong }, disk), InvariantError);
    }
  });

  test('the constructor throws if the configuration has no voters, a duplicate id or id 0', () => {
    const disk = diskWith([], { term: 0, vote: 0, commit: 0 });
    for (const conf of [group(), group(1, 1), group(0), { ...group(1, 2), learners: [2] }]) {
      assert.throws(() => new RaftNode({ ...CONFIG_DEFAULT, id: 1 }, initialOf(disk, conf)), InvariantError);
    }
  });

  test('the constructor throws if the initial state is inconsistent', () => {
    const config = { ...CONFIG_DEFAULT, id: 1 };
    const good = initialOf(diskWith([1, 2], { term: 2, vote: 0, commit: 1 }));
    for (const wrong of [
      { hardState: { term: 1, vote: 0, commit: 1 } }, // The log has an entry from a later term.
      { hardState: { term: 2, vote: 0, commit: 3 } }, // The commit index is beyond the end of the log.
      { termRuns: [] },
      { termRuns: [[2, 1]] as const },
    ]) {
      assert.throws(() => new RaftNode(config, { ...good, ...wrong }), InvariantError);
    }
  });
});

// Unit tests of the Raft core's data structures. Most are compared with a simple reference model.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { EntrySizes } from '../../ts/raft/byte-totals.js';
import { Inflights } from '../../ts/raft/inflights.js';
import { Progress } from '../../ts/raft/progress.js';
import { Majority } from '../../ts/raft/quorum.js';
import { RaftLog } from '../../ts/raft/raft-log.js';
import { TermRuns } from '../../ts/raft/term-runs.js';
import { fc } from '../support/fast-check.js';
import { group } from './harness.js';

const check = (property: fc.IProperty<never>) => fc.assert(property as fc.IProperty<unknown>, { numRuns: 300 });

describe('quorum', () => {
  test('for any match indexes, quorumValue is the highest one that a majority has reached (openraft#1802)', () => {
    const values = fc.array(fc.integer({ min: 0, max: 9 }), { minLength: 1, maxLength: 9 });
    check(
      fc.property(values, (matches) => {
        const majority = new Majority(matches.map((_, i) => i + 1));
        const reached = majority.quorumValue((id) => matches[id - 1] as number);
        const holders = (value: number) => matches.filter((m) => m >= value).length;
        assert.ok(2 * holders(reached) > matches.length);
        assert.ok(2 * holders(reached + 1) <= matches.length);
      }) as never,
    );
  });

  test('a vote is won with a majority, lost when a majority is impossible, and pending otherwise', () => {
    const votes = fc.array(fc.constantFrom(true, false, undefined), { minLength: 1, maxLength: 9 });
    check(
      fc.property(votes, (given) => {
        const majority = new Majority(given.map((_, i) => i + 1));
        const granted = given.filter((v) => v === true).length;
        const open = given.filter((v) => v === undefined).length;
        const won = 2 * granted > given.length;
        const possible = 2 * (granted + open) > given.length;
        assert.equal(
          majority.voteResult((id) => given[id - 1]),
          won ? 'won' : possible ? 'pending' : 'lost',
        );
      }) as never,
    );
  });
});

describe('log', () => {
  /** A reference model of the log as a plain array. */
  class Model {
    compacted = 0;
    entries: { term: number; bytes: number }[] = []; // Starts at index 1, and includes compacted entries.
  }

  const step = fc.oneof(
    {
      weight: 6,
      arbitrary: fc.record({
        do: fc.constant('push' as const),
        by: fc.integer({ min: 0, max: 2 }),
        bytes: fc.integer({ min: 1, max: 50 }),
      }),
    },
    {
      weight: 1,
      arbitrary: fc.record({ do: fc.constant('truncate' as const), part: fc.double({ min: 0, max: 1, noNaN: true }) }),
    },
    {
      weight: 1,
      arbitrary: fc.record({ do: fc.constant('compact' as const), part: fc.double({ min: 0, max: 1, noNaN: true }) }),
    },
  );

  test('after any sequence of appends, truncations and compactions, terms and sizes match the model', () => {
    check(
      fc.property(fc.array(step, { maxLength: 300 }), fc.integer({ min: 1, max: 200 }), (steps, bytesMax) => {
        const model = new Model();
        const terms = new TermRuns(0, 0);
        const totals = new EntrySizes(0);
        for (const s of steps) {
          const retained = model.entries.length - model.compacted;
          if (s.do === 'push') {
            const term = (model.entries.at(-1)?.term ?? 0) + s.by;
            model.entries.push({ term, bytes: s.bytes });
            terms.append(model.entries.length, term);
            totals.push(s.bytes);
          } else if (s.do === 'truncate') {
            model.entries.length = model.compacted + Math.floor(s.part * retained);
            terms.truncateAfter(model.entries.length);
            totals.truncateAfter(model.entries.length);
          } else {
            model.compacted += Math.floor(s.part * retained);
            terms.compactTo(model.compacted);
            totals.compactTo(model.compacted);
          }
        }
        compare(model, terms, totals, bytesMax);
      }) as never,
    );
  });

  function compare(model: Model, terms: TermRuns, totals: EntrySizes, bytesMax: number): void {
    const last = model.entries.length;
    const termAt = (index: number) => model.entries[index - 1]?.term ?? 0;
    for (let index = model.compacted; index <= last; index++) {
      assert.equal(terms.at(index), termAt(index));
      if (index > model.compacted) assert.equal(totals.bytesOf(index), model.entries[index - 1]?.bytes);
      for (const term of [0, termAt(index) - 1, termAt(index)]) {
        let expected = index;
        while (expected >= model.compacted && termAt(expected) > term) expected -= 1;
        assert.equal(terms.findConflictByTerm(index, term), Math.max(expected, model.compacted - 1));
      }
      if (index === last) continue;
      let fit = index + 1;
      while (fit < last && totals.between(index, fit + 1) <= bytesMax) fit += 1;
      assert.equal(totals.lastIndexWithin(index, last, bytesMax), fit);
    }
  }

  test('a log created from recovered state reports the term and size of every entry', () => {
    const log = new RaftLog({
      hardState: { term: 9, vote: 0, commit: 12 },
      compactedIndex: 10,
      compactedTerm: 3,
      termRuns: [
        [11, 3],
        [13, 5],
      ],
      sizes: Uint32Array.of(100, 200, 300, 400),
      confs: [[0, group(1)]],
      appliedIndex: 11,
    });
    assert.deepEqual(
      [10, 11, 12, 13, 14].map((i) => log.termAt(i)),
      [3, 3, 3, 5, 5],
    );
    assert.deepEqual([log.bytesBetween(10, 14), log.bytesBetween(3, 11), log.uncommittedBytes], [1_000, 100, 700]);
    assert.deepEqual(
      [log.matchesTerm(9, 3), log.matchesTerm(10, 3), log.matchesTerm(14, 5), log.matchesTerm(15, 5)],
      [false, true, true, false],
    );
    assert.deepEqual([log.commit, log.applicable, log.durable, log.last], [12, 12, 14, 14]);
  });

  test('a compacted index matches no term, not even term 0 (etcd 76f1249)', () => {
    const initial = { hardState: { term: 3, vote: 0, commit: 10 }, compactedIndex: 10, compactedTerm: 3 };
    const log = new RaftLog({ ...initial, termRuns: [], sizes: [], confs: [[0, group(1)]], appliedIndex: 10 });
    assert.deepEqual([log.matchesTerm(5, 0), log.matchesTerm(5, 3), log.matchesTerm(11, 0)], [false, false, false]);
  });
});

describe('inflights', () => {
  test('the window is full at its message or byte limit, and has capacity again after acknowledgements', () => {
    const window = new Inflights(100, 1_000);
    for (let i = 1; i <= 100; i++) window.add(i, 1);
    assert.deepEqual([window.full, window.count, window.bytes], [true, 100, 100]);
    window.freeUpTo(60);
    for (let i = 101; i <= 120; i++) window.add(i, 10);
    assert.deepEqual([window.full, window.count, window.bytes], [false, 60, 240]);
    window.add(121, 5_000);
    assert.equal(window.full, true);
    assert.throws(() => window.add(122, 1));
    window.freeUpTo(121);
    assert.deepEqual([window.full, window.count, window.bytes], [false, 0, 0]);
  });
});

describe('progress', () => {
  const fresh = (next: number) => new Progress(2, 1, next, new Inflights(4, 1_000));

  test('in probe state, a rejection is ignored unless it refers to the probe in flight', () => {
    const p = fresh(10);
    p.onAppendSent(12, 300);
    assert.equal(p.onAppendRejected(4, 3), false);
    assert.equal(p.onAppendRejected(9, 6), true);
    assert.deepEqual([p.state, p.next, p.sendsEmptyAppend], ['probe', 7, true]);
  });

  test('in replicate state, a rejection at or below the match index is ignored', () => {
    const p = fresh(10);
    p.onAppendSent(12, 300);
    p.acknowledge(12);
    p.onAppendAccepted();
    assert.equal(p.state, 'replicate');
    assert.deepEqual([p.onAppendRejected(12, 3), p.onAppendRejected(9, 3)], [false, false]);
    assert.deepEqual([p.state, p.next], ['replicate', 13]);
    assert.equal(p.onAppendRejected(13, 12), true);
    assert.deepEqual([p.state, p.next, p.sendsEmptyAppend], ['probe', 13, false]);
  });

  test('each rejection lowers the next index even if its hint is too high, so probing terminates', () => {
    for (let rejected = 9; rejected > 0; rejected = fresh(rejected + 1).next - 2) {
      const p = fresh(rejected + 1);
      p.onAppendSent(rejected, 0);
      p.onAppendRejected(rejected, rejected + 5);
      assert.ok(p.next <= rejected);
    }
  });

  test('when a probe is accepted, the entries that it carried are not sent again', () => {
    const p = fresh(10);
    p.onAppendSent(12, 300);
    p.acknowledge(9);
    p.onAppendAccepted();
    assert.deepEqual([p.state, p.next, p.inflights.count, p.inflights.bytes], ['replicate', 13, 1, 300]);
  });

  test('if the match index does not advance between two heartbeats, the leader sends another append', () => {
    const p = fresh(10);
    p.onAppendSent(9, 0);
    p.acknowledge(9);
    p.onAppendAccepted();
    p.onAppendSent(10, 100);
    p.onHeartbeatSent();
    p.onHeartbeatReply();
    assert.equal(p.shouldSendAppend(10), false);
    p.onHeartbeatSent();
    p.onHeartbeatReply();
    assert.equal(p.shouldSendAppend(10), true);
    p.onAppendSent(10, 0);
    assert.equal(p.shouldSendAppend(10), false);
  });

  test('a follower needs a commit update only if the update covers entries that it has acknowledged', () => {
    const p = fresh(10);
    p.onAppendSent(9, 0);
    p.acknowledge(9);
    p.onAppendAccepted();
    assert.equal(p.needsCommitUpdate(9), true);
    p.onCommitSent(9);
    assert.deepEqual([p.needsCommitUpdate(9), p.needsCommitUpdate(20)], [false, false]);
    p.onAppendSent(15, 100);
    assert.equal(p.needsCommitUpdate(20), false);
    p.acknowledge(15);
    assert.equal(p.needsCommitUpdate(20), true);
  });
});

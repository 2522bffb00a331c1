// A faulty or malicious peer can send any message, and no message may crash a replica. validateMessage must reject each
// message that would violate an invariant, and the Raft core must handle all others.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type Append, HEALTH, InvariantError, type Message, type ReplicaId } from '../../ts/raft/index.js';
import { fc } from '../support/fast-check.js';
import { goldenFile } from '../support/golden.js';
import { Cluster, diskWith, ENTRY_BYTES } from './harness.js';

const assertGolden = goldenFile(import.meta.url);

const small = fc.nat({ max: 9 });
const any = fc.oneof({ weight: 6, arbitrary: small }, fc.constantFrom(2 ** 40, Number.MAX_SAFE_INTEGER));
const term = fc.nat({ max: 7 });
const envelope = { from: fc.constantFrom(2, 3), to: fc.constant(1), term };
const leader = { ...envelope, session: any, commit: any, compactionLimit: any, round: any };

/**
 * Appends that pass the multi-Raft layer's checks: consecutive indexes, and non-decreasing terms up to the message's.
 */
const append: fc.Arbitrary<Message> = fc
  .record({ ...leader, index: any, logTerm: term, steps: fc.array(fc.nat({ max: 2 }), { maxLength: 5 }) })
  .map(({ steps, ...m }): Append => {
    let last = m.logTerm;
    const entries = steps.map((step, i) => {
      last = Math.min(last + step, Math.max(m.term, m.logTerm));
      return { index: m.index + 1 + i, term: last, bytes: ENTRY_BYTES };
    });
    return { type: 'append', ...m, entries, last: m.index + entries.length };
  })
  .filter((m) => m.last < Number.MAX_SAFE_INTEGER);

const message: fc.Arbitrary<Message> = fc.oneof(
  { weight: 4, arbitrary: append },
  fc.record({
    type: fc.constantFrom('preVote', 'vote'),
    ...envelope,
    index: any,
    logTerm: term,
    isTransfer: fc.boolean(),
  }),
  fc.record({ type: fc.constantFrom('preVoteReply', 'voteReply'), ...envelope, granted: fc.boolean() }),
  fc.record({ type: fc.constant('heartbeat'), ...leader }),
  fc.record({ type: fc.constant('snapshot'), ...leader, index: any, logTerm: term }),
  fc.record({ type: fc.constant('timeoutNow'), ...envelope }),
  fc.record({
    ...{
      type: fc.constant('appendReply'),
      ...envelope,
      session: fc.nat({ max: 3 }),
      granted: fc.boolean(),
      index: any,
    },
    ...{ hintIndex: any, hintTerm: any, round: any, health: fc.constantFrom(...HEALTH) },
  }),
  fc.record({
    ...{ type: fc.constant('heartbeatReply'), ...envelope, session: fc.nat({ max: 3 }), index: any, round: any },
    health: fc.constantFrom(...HEALTH),
  }),
);

/** A message, or a local event that occurs between messages. */
const event = fc.oneof(
  { weight: 8, arbitrary: message },
  fc.constantFrom('tick', 'campaign', 'win', 'win', 'propose', 'read', 'restart', 'compact', 'disconnect', 'transfer'),
);

function happen(cluster: Cluster, what: Message | string): void {
  const member = cluster.member(1);
  const { node } = member;
  if (typeof what !== 'string') {
    if (node.validateMessage(what) === '') node.step(what);
  } else if (what === 'tick') for (let i = 0; i < 12; i++) node.tick();
  else if (what === 'campaign') node.campaign();
  else if (what === 'win') win(cluster);
  else if (what === 'propose') member.propose('x');
  else if (what === 'read') node.readIndex(1);
  else if (what === 'restart') {
    member.crash();
    member.restart();
  } else if (what === 'compact') {
    const index = Math.min(member.applied, member.disk.records.at(-1)?.index ?? 0);
    if (!node.installing && index > member.disk.compacted.index) member.compact(index);
  } else if (what === 'disconnect') node.onUnreachable(2);
  else node.transferLeadership();
  cluster.turn(1);
}

/** Makes replica 1 campaign, and grants it the pre-vote and the vote of replica 2. */
function win(cluster: Cluster): void {
  const { node } = cluster.member(1);
  node.campaign();
  node.step({ type: 'preVoteReply', from: 2, to: 1, term: node.term + 1, granted: true });
  cluster.turn(1);
  node.step({ type: 'voteReply', from: 2, to: 1, term: node.term, granted: true });
}

test('no sequence of messages that pass validation violates an invariant', () => {
  const start = fc.record({ log: fc.array(fc.nat({ max: 1 }), { maxLength: 6 }), commit: fc.nat({ max: 6 }) });
  fc.assert(
    fc.property(start, fc.array(event, { maxLength: 40 }), ({ log, commit }, events) => {
      let of = 1;
      const terms = log.map((step) => (of += step));
      const hardState = { term: of, vote: 0, commit: Math.min(commit, log.length) };
      const cluster = new Cluster({ voters: [1, 2, 3], disks: { 1: diskWith(terms, hardState) }, electionTicks: 5 });
      for (const what of events) happen(cluster, what);
    }),
    { numRuns: 3_000 },
  );
});

describe('validateMessage', () => {
  const led = () => {
    const cluster = new Cluster({ voters: [1, 2, 3] });
    cluster.elect(1);
    return cluster;
  };
  const beat = (from: ReplicaId, to: ReplicaId, of: number): Message => ({
    ...{ type: 'heartbeat', from, to, term: of },
    ...{ session: 1, commit: 0, compactionLimit: 0, round: 0 },
  });
  const alive = (o: { index?: number; round?: number; session?: number }): Message => ({
    ...{ type: 'heartbeatReply', from: 2, to: 1, term: 1, session: 1, index: 1, round: 0, health: 'well' },
    ...o,
  });

  test("a heartbeat from a second leader of a term is rejected by the term's leader, former leader and followers", () => {
    const cluster = led();
    assertGolden('heartbeat in a term that the receiver led', cluster.node(1).validateMessage(beat(3, 1, 1)));
    assertGolden('heartbeat from a second leader', cluster.node(2).validateMessage(beat(3, 2, 1)));
    assert.throws(() => cluster.node(2).step(beat(3, 2, 1)), InvariantError, 'without validation, the message violates an invariant');
    cluster.depose(1);
    assertGolden('heartbeat in a term that the receiver led', cluster.node(1).validateMessage(beat(3, 1, 1)));
    assert.equal(cluster.node(1).validateMessage(beat(3, 1, 2)), '');
  });

  test('a reply with an unsent index, an unknown ReadIndex round or an unknown session is rejected', () => {
    const node = led().node(1);
    assert.equal(node.validateMessage(alive({})), '');
    assertGolden('acknowledgement of an unsent index', node.validateMessage(alive({ index: 2 })));
    assertGolden('reply to an unknown read round', node.validateMessage(alive({ round: 1 })));
    assertGolden('reply in an unknown session', node.validateMessage(alive({ session: 9 })));
  });

  test('a follower that received a forged session and round resumes replication after the connection is reset', () => {
    const cluster = led();
    const { node } = cluster.member(2);
    node.step({ ...beat(1, 2, 1), session: 2 ** 50, round: 2 ** 50 } as Message);
    cluster.turn(2);
    const [poisoned] = cluster.take(2, 1);
    assert.ok(poisoned !== undefined);
    assert.notEqual(cluster.node(1).validateMessage(poisoned), ''); // The leader would close the connection.
    for (const id of [1, 2]) cluster.node(id).onUnreachable(3 - id);
    cluster.settle();
    cluster.isolate(3);
    cluster.node(1).readIndex(7);
    cluster.member(1).propose('x');
    cluster.settle();
    assert.equal(cluster.node(1).commit, 2);
  });
});

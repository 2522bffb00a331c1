// An attacker impersonates a peer. An invalid message must close the connection, and must not fail the node.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../ts/base/errors.js';
import { encodeRaftFrame, PEER_FRAME, PEER_PREFIX_BYTES } from '../../ts/proto/peer-frames.js';
import type { Message } from '../../ts/raft/index.js';
import { refusedByPeer, type PeerError } from '../../ts/transport/trouble.js';
import { goldenFile } from '../support/golden.js';
import { maskNumbers } from '../support/messages.js';
import { codeOf, putFrame, readFrame } from '../support/simulated/frames.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

const assertGolden = goldenFile(import.meta.url);

/**
 * Delivers a Raft message to the node `message.to`. Returns the error text, or an empty string if the node accepts the
 * message.
 */
function say(sim: Simulation, m: Message): string {
  const frame = encodeRaftFrame([{ group: 1, message: m, recordBytes: 0 }]);
  try {
    sim.process(m.to).events?.onFrame(m.from, PEER_FRAME.raft, frame.subarray(PEER_PREFIX_BYTES), new Uint8Array(0));
    return '';
  } catch (error) {
    assert.ok(EraftError.is(error) && error.code === 'ERAFT_BAD_REQUEST', String(error));
    return error.message;
  }
}

test('a message with the maximum term is rejected, and later elections still succeed', async () => {
  await using sim = await Simulation.start({ seed: 101 });
  const leader = sim.untilLeader();
  const from = sim.ids.find((id) => id !== leader) ?? 0;
  const last = Number.MAX_SAFE_INTEGER;
  const envelope = { from, to: leader, term: last };
  const marks = { session: 1, commit: 0, compactionLimit: 0, round: 0 };
  const end = { index: 1, logTerm: 1 };
  const messages: Message[] = [
    { type: 'heartbeatReply', ...envelope, session: 1, index: 0, round: 0, health: 'well' },
    { type: 'heartbeat', ...envelope, ...marks },
    { type: 'append', ...envelope, ...marks, ...end, entries: [], last: 1 },
    { type: 'vote', ...envelope, ...end, isTransfer: true },
    { type: 'preVote', ...envelope, ...end, isTransfer: false },
    { type: 'voteReply', ...envelope, granted: false },
    { type: 'timeoutNow', ...envelope },
  ];
  for (const m of messages) assertGolden(`${m.type} of the last term`, maskNumbers(say(sim, m)));
  await sim.crash(leader);
  const next = sim.untilLeader(sim.ids.filter((id) => id !== leader));
  assert.ok((sim.process(next).raft?.term ?? last) < 100);
});

test('a message that contradicts the state of the leader is rejected, and the leader keeps its term', async () => {
  await using sim = await Simulation.start({ seed: 102 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  assert.equal(codeOf(asker.ask(leader, putFrame([{ key: 'k', value: 'v' }]))), 'written');
  const term = sim.process(leader).raft?.term ?? 0;
  for (const from of sim.ids.filter((id) => id !== leader)) {
    const envelope = { from, to: leader, term };
    const reply = { ...envelope, index: 0, round: 0, health: 'well' } as const;
    assertGolden(
      'heartbeat to the leader of its term',
      maskNumbers(say(sim, { type: 'heartbeat', ...envelope, session: 9, commit: 0, compactionLimit: 0, round: 0 })),
    );
    assertGolden(
      'reply in an unknown session',
      maskNumbers(say(sim, { type: 'heartbeatReply', ...reply, session: 2 ** 50 })),
    );
    for (const session of [1, 2]) {
      const lie = say(sim, { type: 'heartbeatReply', ...reply, session, index: 1_000 });
      if (session === from || lie !== '') assertGolden('acknowledgement of an unsent index', maskNumbers(lie));
    }
  }
  assert.equal(sim.process(leader).failed, null);
  assert.equal(codeOf(asker.ask(leader, readFrame(['k']))), 'values');
  assert.equal(sim.process(leader).raft?.term, term);
});

test('when unauthenticated peers claim that a node was removed, the node shows this in its status and keeps replicating', async () => {
  await using sim = await Simulation.start({ seed: 103 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  const [told = 0, third = 0] = sim.ids.filter((id) => id !== leader);
  const reason = `replica ${told} is no member of this cluster`;
  const tell = (trouble: PeerError | null): void => {
    for (const id of [leader, third]) sim.process(told).events?.onPeerError(id, trouble);
  };
  tell(refusedByPeer({ code: 'ERAFT_REPLICA_UNKNOWN', subjectNode: 0, reason }, false));
  assertGolden('status after peers report a removal', maskNumbers(sim.node(told).service.status().problem ?? ''));
  await sim.crash(third);
  assert.equal(codeOf(asker.ask(leader, putFrame([{ key: 'k', value: 'v' }]))), 'written');
  tell(null);
  assert.equal(sim.node(told).service.status().problem, undefined);
});

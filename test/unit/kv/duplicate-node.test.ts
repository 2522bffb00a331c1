// Tests what happens when a copy of a data directory runs at the same time as the original. Both have the same node id,
// so a node that learns that it is the duplicate must not vote.
//
// The tests do not start a copy. They call `onPeerError(reportingPeer, error)` on a node, with the error that a peer
// sends when it sees both processes. `sim.leader(ids)` returns the leader among `ids`, or 0 if there is none.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PeerError } from '../../../ts/transport/peer-error.js';
import { goldenFile } from '../../support/golden.js';
import { maskNumbers } from '../../support/messages.js';
import { Simulation } from '../../support/simulated/simulation.js';

/** Compares a text with the section of duplicate-node.golden that has the given label. */
const assertGolden = goldenFile(import.meta.url);

const DUPLICATE_NODE_ERROR: PeerError = {
  source: 'peer',
  code: 'ERAFT_DUPLICATE_NODE',
  reason: 'two processes run as replica 2',
  isAuthenticated: true,
};

test('a node that a peer reports as a duplicate does not vote until the report is cleared', async () => {
  await using sim = await Simulation.start({ seed: 401 });
  const leader = sim.waitForLeader();
  const [duplicate = 0, other = 0] = sim.ids.filter((id) => id !== leader);
  const peerEvents = sim.node(duplicate).endpoint?.handler;
  peerEvents?.onPeerError(leader, DUPLICATE_NODE_ERROR);
  assertGolden(
    'status of a replica that runs twice',
    maskNumbers(sim.kvNode(duplicate).service.status().problem ?? ''),
  );
  await sim.crash(leader);
  sim.run(10_000);
  assert.equal(sim.leader([duplicate, other]), 0, 'a leader was elected with the vote of a duplicate node');
  peerEvents?.onPeerError(leader, null); // Null clears the error.
  sim.waitForLeader([duplicate, other]);
  assert.equal(sim.kvNode(duplicate).service.status().problem, undefined);
});

test('a leader that is reported as a duplicate steps down, and the other nodes elect a new leader', async () => {
  await using sim = await Simulation.start({ seed: 402 });
  const leader = sim.waitForLeader();
  const others = sim.ids.filter((id) => id !== leader);
  sim.node(leader).endpoint?.handler?.onPeerError(others[0] ?? 0, DUPLICATE_NODE_ERROR);
  sim.runUntil(() => sim.kvNode(leader).service.role !== 'leader', 'the leader to step down');
  sim.waitForLeader(others);
});

test('a duplicate-node report from an unauthenticated peer does not stop a node from voting', async () => {
  await using sim = await Simulation.start({ seed: 403 });
  const leader = sim.waitForLeader();
  const others = sim.ids.filter((id) => id !== leader);
  for (const id of others)
    sim.node(id).endpoint?.handler?.onPeerError(leader, { ...DUPLICATE_NODE_ERROR, isAuthenticated: false });
  await sim.crash(leader);
  sim.waitForLeader(others);
});

// A process that dies closes its connections, which is news that nobody has to wait for. What the core makes of it:
// test/raft/transcripts/leader-dies*.txt.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Simulation } from '../support/simulated/simulation.js';

const ELECTION_MS = 1_000;

for (const ids of [
  [1, 2, 3],
  [1, 2, 3, 4, 5],
]) {
  test(`of ${ids.length} replicas, another one leads long before an election timeout has passed`, async () => {
    for (let seed = 1; seed <= 10; seed++) {
      await using simulation = await Simulation.start({ seed, ids, options: { electionTimeoutMs: ELECTION_MS } });
      const leader = simulation.untilLeader();
      simulation.run(500);
      await simulation.crash(leader);
      const others = ids.filter((id) => id !== leader);
      simulation.until(() => simulation.leader(others) !== 0, 'another leader', ELECTION_MS / 10);
    }
  });
}

test('a leader that has lost one connection goes on leading', async () => {
  await using simulation = await Simulation.start({ seed: 1 });
  const leader = simulation.untilLeader();
  simulation.run(500);
  const { term } = simulation.process(leader).raft ?? assert.fail();
  const follower = simulation.ids.find((id) => id !== leader) ?? 0;
  simulation.hub.sever(leader, follower);
  simulation.until(() => simulation.process(follower).raft?.role === 'preCandidate', 'a question whether it lives');
  simulation.run(100);
  simulation.hub.heal();
  simulation.until(() => simulation.process(follower).raft?.leader === leader, 'the follower is back');
  assert.equal(simulation.process(leader).raft?.role, 'leader');
  assert.equal(simulation.process(leader).raft?.term, term);
});

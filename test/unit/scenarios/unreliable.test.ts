// Tests from MIT's distributed systems course 6.824, lab 2C, on a network that drops 10% of messages, and delays and
// reorders the others.
import assert from 'node:assert/strict';
import { seededTest, seeds } from '../../support/seeds.js';
import type { CommitAttempt } from '../../support/simulated/commit-attempt.js';
import { QUICK_ELECTIONS, RaftHarness } from '../../support/simulated/raft-harness.js';

for (const seed of seeds(2401, 2402, 2403)) {
  seededTest(
    `UnreliableAgree2C: with 10% message loss, 245 proposals, five at a time, each commit within 10 s`,
    seed,
    async () => {
      await using harness = await RaftHarness.open({ seed, replicas: 5 });
      harness.unreliable = true;
      let pending: CommitAttempt[] = [];
      for (let round = 1; round < 50; round++) {
        const awaited = harness.startCommit(1);
        pending.push(...Array.from({ length: 4 }, () => harness.startCommit(1)));
        // `poll()` returns the entry's index once it is applied, and 0 until then.
        while (awaited.poll() === 0) harness.run(5);
        pending = pending.filter((attempt) => attempt.poll() === 0);
      }
      while (pending.some((attempt) => attempt.poll() === 0)) harness.run(5);
      harness.unreliable = false;
      harness.commitOne(5);
      // Concurrent proposals can share a log entry, so only one entry per round is certain.
      assert.ok(harness.log.maxAppliedIndex >= 49);
      harness.verify();
    },
  );

  seededTest(
    `Figure8Unreliable2C: under leader changes, message loss and reordering, no applied entry is overwritten`,
    seed,
    async () => {
      await using harness = await RaftHarness.open({ seed, replicas: 5, options: QUICK_ELECTIONS });
      harness.unreliable = true;
      harness.commitOne(1);
      for (let iteration = 0; iteration < 1_000; iteration++) {
        // `longReordering` delays two thirds of the replies by up to 2.2 s more.
        if (iteration === 200) harness.longReordering = true;
        // `propose` returns null on a node that is not a leader. 0 means that none was found.
        let leader = 0;
        for (const id of harness.ids) if (harness.propose(id) !== null) leader = id;
        harness.run(harness.randomBool(0.1) ? harness.randomInt(500) : harness.randomInt(13));
        if (leader !== 0 && harness.randomBool(0.5)) harness.disconnect(leader);
        // If fewer than a quorum are connected, reconnect a random node.
        if (harness.ids.filter((id) => harness.isConnected(id)).length >= 3) continue;
        harness.connect(1 + harness.randomInt(5));
      }
      harness.connect(...harness.ids);
      harness.commitOne(5);
      assert.ok(harness.raft(1).term > 20, `too few elections: the term is only ${harness.raft(1).term}`);
      harness.unreliable = false;
      harness.verify();
    },
  );
}

// Tests from MIT's distributed systems course 6.824, lab 2C, on a network that drops 10% of messages, and delays and
// reorders the others. `commitOne(n)` proposes one write, waits until n replicas have applied it, and returns its
// index.
import assert from 'node:assert/strict';
import { seededTest, seeds } from '../support/seeds.js';
import type { CommitAttempt } from '../support/simulated/commit-attempt.js';
import { QUICK_ELECTIONS, RaftHarness } from '../support/simulated/raft-harness.js';

for (const seed of seeds(2401, 2402, 2403)) {
  seededTest(
    `UnreliableAgree2C: with 10% message loss, 245 proposals, five at a time, each commit within 10 s`,
    seed,
    async () => {
      await using lab = await RaftHarness.open({ seed, replicas: 5 });
      lab.unreliable = true;
      let pending: CommitAttempt[] = [];
      for (let round = 1; round < 50; round++) {
        const awaited = lab.startCommit(1);
        pending.push(...Array.from({ length: 4 }, () => lab.startCommit(1)));
        // `poll()` returns the entry's index once it is applied, and 0 until then.
        while (awaited.poll() === 0) lab.run(5);
        pending = pending.filter((agreement) => agreement.poll() === 0);
      }
      while (pending.some((agreement) => agreement.poll() === 0)) lab.run(5);
      lab.unreliable = false;
      lab.commitOne(5);
      assert.ok(lab.log.maxAppliedIndex >= 49);
      lab.verify();
    },
  );

  seededTest(
    `Figure8Unreliable2C: under leader changes, message loss and reordering, no applied entry is overwritten`,
    seed,
    async () => {
      await using lab = await RaftHarness.open({ seed, replicas: 5, options: QUICK_ELECTIONS });
      lab.unreliable = true;
      lab.commitOne(1);
      for (let iteration = 0; iteration < 1_000; iteration++) {
        if (iteration === 200) lab.longReordering = true;
        let leader = 0;
        for (const id of lab.ids) if (lab.propose(id) !== null) leader = id;
        lab.run(lab.randomBool(0.1) ? lab.randomInt(500) : lab.randomInt(13));
        if (leader !== 0 && lab.randomBool(0.5)) lab.disconnect(leader);
        if (lab.ids.filter((id) => lab.isConnected(id)).length >= 3) continue;
        lab.connect(1 + lab.randomInt(5));
      }
      lab.connect(...lab.ids);
      lab.commitOne(5);
      assert.ok(lab.raft(1).term > 20, `too few elections: the term is only ${lab.raft(1).term}`);
      lab.unreliable = false;
      lab.verify();
    },
  );
}

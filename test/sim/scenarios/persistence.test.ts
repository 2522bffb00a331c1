// Persistence tests from MIT's distributed systems course 6.824, lab 2C. Each title starts with the name of the
// original test. Each crash is a power failure, which loses unsynced writes.

import assert from 'node:assert/strict';
import { seededTest, seeds } from '../../support/seeds.js';
import { QUICK_ELECTIONS, RaftHarness } from '../../support/simulated/raft-harness.js';

for (const seed of seeds(2301, 2302)) {
  seededTest(
    `Persist12C: committed entries survive a restart of all replicas, of the leader, and of a partitioned follower`,
    seed,
    async () => {
      await using harness = await RaftHarness.open({ seed, replicas: 3 });
      harness.commitOne(3);
      for (const id of harness.ids) await harness.crash(id);
      await harness.restart(...harness.ids);
      harness.commitOne(3);

      const firstLeader = harness.waitForLeader();
      await harness.restart(firstLeader);
      harness.commitOne(3);

      const secondLeader = harness.waitForLeader();
      harness.disconnect(secondLeader);
      const index = harness.commitOne(2);
      await harness.restart(secondLeader);
      harness.runUntil(() => harness.countApplied(index) === 3, 'the restarted replica to catch up');

      const third = harness.nextId(harness.waitForLeader());
      harness.disconnect(third);
      harness.commitOne(2);
      await harness.restart(third);
      harness.commitOne(3);
      harness.verify();
    },
  );

  seededTest(
    `Persist22C: five replicas keep committing while they are partitioned and restarted in rotation`,
    seed,
    async () => {
      await using harness = await RaftHarness.open({ seed, replicas: 5 });
      for (let round = 0; round < 5; round++) {
        harness.commitOne(5);
        const leader = harness.waitForLeader();
        const [a, b, c, d] = [1, 2, 3, 4].map((offset) => harness.nextId(leader, offset)) as [
          number,
          number,
          number,
          number,
        ];
        harness.disconnect(a, b);
        harness.commitOne(3);
        harness.disconnect(leader, c, d);
        await harness.restart(a, b);
        harness.run(1_000);
        await harness.restart(c);
        harness.commitOne(3); // a and b missed the last entry, and receive it from c.
        harness.connect(d, leader);
      }
      harness.commitOne(5);
      harness.verify();
    },
  );

  seededTest(
    `Persist32C: after the leader and a follower crash, the restarted leader commits with the lagging third replica`,
    seed,
    async () => {
      await using harness = await RaftHarness.open({ seed, replicas: 3 });
      harness.commitOne(3);
      const leader = harness.waitForLeader();
      const [follower, third] = [harness.nextId(leader), harness.nextId(leader, 2)];
      harness.disconnect(third);
      const index = harness.commitOne(2);
      await harness.crash(leader);
      await harness.crash(follower);
      harness.connect(third);
      await harness.restart(leader);
      harness.commitOne(2);
      harness.runUntil(
        () => harness.countApplied(index) === 2,
        'the third replica to receive the entry that it missed',
      );
      await harness.restart(follower);
      harness.commitOne(3);
      harness.verify();
    },
  );

  seededTest(
    `Figure82C: when leaders crash with partially replicated entries, no applied entry is overwritten`,
    seed,
    async () => {
      await using harness = await RaftHarness.open({ seed, replicas: 5, options: QUICK_ELECTIONS });
      harness.commitOne(1);
      for (let iteration = 0; iteration < 1_000; iteration++) {
        // Only a leader accepts a proposal.
        let leader: number | undefined;
        for (const id of harness.ids) if (harness.isUp(id) && harness.propose(id) !== null) leader = id;
        // Usually crash the leader within 13 ms, so that its entry may be only partly replicated.
        harness.run(harness.randomBool(0.1) ? harness.randomInt(500) : harness.randomInt(13));
        if (leader !== undefined) await harness.crash(leader);
        // Restart a replica only if fewer than a quorum are running.
        if (harness.ids.filter((id) => harness.isUp(id)).length >= 3) continue;
        const id = 1 + harness.randomInt(5);
        if (!harness.isUp(id)) await harness.restart(id);
      }
      for (const id of harness.ids) if (!harness.isUp(id)) await harness.restart(id);
      harness.commitOne(5);
      assert.ok(harness.raft(1).term > 40, `too few elections: the term is only ${harness.raft(1).term}`);
      harness.verify();
    },
  );
}

// Persistence tests from MIT's distributed systems course 6.824, lab 2C. Each crash is a power failure, which loses
// unsynced writes. `commitOne(n)` proposes one write, waits until n replicas have applied it, and returns its index.

import assert from 'node:assert/strict';
import { seededTest, seeds } from '../support/seeds.js';
import { QUICK_ELECTIONS, RaftHarness } from '../support/simulated/raft-harness.js';

for (const seed of seeds(2301, 2302)) {
  seededTest(
    `Persist12C: committed entries survive a restart of all replicas, of the leader, and of a partitioned follower`,
    seed,
    async () => {
      await using lab = await RaftHarness.open({ seed, replicas: 3 });
      lab.commitOne(3);
      for (const id of lab.ids) await lab.crash(id);
      await lab.restart(...lab.ids);
      lab.commitOne(3);

      const firstLeader = lab.waitForLeader();
      await lab.restart(firstLeader);
      lab.commitOne(3);

      const secondLeader = lab.waitForLeader();
      lab.disconnect(secondLeader);
      const index = lab.commitOne(2);
      await lab.restart(secondLeader);
      lab.runUntil(() => lab.countApplied(index) === 3, 'the restarted replica to catch up');

      const third = lab.nextId(lab.waitForLeader());
      lab.disconnect(third);
      lab.commitOne(2);
      await lab.restart(third);
      lab.commitOne(3);
      lab.verify();
    },
  );

  seededTest(
    `Persist22C: five replicas keep committing while they are partitioned and restarted in rotation`,
    seed,
    async () => {
      await using lab = await RaftHarness.open({ seed, replicas: 5 });
      for (let round = 0; round < 5; round++) {
        lab.commitOne(5);
        const leader = lab.waitForLeader();
        const [a, b, c, d] = [1, 2, 3, 4].map((offset) => lab.nextId(leader, offset)) as [
          number,
          number,
          number,
          number,
        ];
        lab.disconnect(a, b);
        lab.commitOne(3);
        lab.disconnect(leader, c, d);
        await lab.restart(a, b);
        lab.run(1_000);
        await lab.restart(c);
        lab.commitOne(3); // a and b missed the last entry, and receive it from c.
        lab.connect(d, leader);
      }
      lab.commitOne(5);
      lab.verify();
    },
  );

  seededTest(
    `Persist32C: after the leader and a follower crash, the restarted leader commits with the lagging third replica`,
    seed,
    async () => {
      await using lab = await RaftHarness.open({ seed, replicas: 3 });
      lab.commitOne(3);
      const leader = lab.waitForLeader();
      const [follower, third] = [lab.nextId(leader), lab.nextId(leader, 2)];
      lab.disconnect(third);
      const index = lab.commitOne(2);
      await lab.crash(leader);
      await lab.crash(follower);
      lab.connect(third);
      await lab.restart(leader);
      lab.commitOne(2);
      lab.runUntil(() => lab.countApplied(index) === 2, 'the third replica to receive the entry that it missed');
      await lab.restart(follower);
      lab.commitOne(3);
      lab.verify();
    },
  );

  seededTest(
    `Figure82C: when leaders crash with partially replicated entries, no applied entry is overwritten`,
    seed,
    async () => {
      await using lab = await RaftHarness.open({ seed, replicas: 5, options: QUICK_ELECTIONS });
      lab.commitOne(1);
      for (let iteration = 0; iteration < 1_000; iteration++) {
        let leader = 0;
        for (const id of lab.ids) if (lab.isUp(id) && lab.propose(id) !== null) leader = id;
        lab.run(lab.randomBool(0.1) ? lab.randomInt(500) : lab.randomInt(13));
        if (leader !== 0) await lab.crash(leader);
        if (lab.ids.filter((id) => lab.isUp(id)).length >= 3) continue;
        const id = 1 + lab.randomInt(5);
        if (!lab.isUp(id)) await lab.restart(id);
      }
      for (const id of lab.ids) if (!lab.isUp(id)) await lab.restart(id);
      lab.commitOne(5);
      assert.ok(lab.raft(1).term > 40, `too few elections: the term is only ${lab.raft(1).term}`);
      lab.verify();
    },
  );
}

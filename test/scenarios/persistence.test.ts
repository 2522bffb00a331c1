// Persistence tests from MIT 6.824, lab 2C. Each crash is a power failure, which loses unsynced writes.

import assert from 'node:assert/strict';
import { seededTest, seeds } from '../support/seeds.js';
import { Lab, QUICK_ELECTIONS } from '../support/simulated/lab.js';

for (const seed of seeds(2301, 2302)) {
  seededTest(
    `Persist12C: committed entries survive a restart of all replicas, of the leader, and of a partitioned follower`,
    seed,
    async () => {
      await using lab = await Lab.open({ seed, replicas: 3 });
      lab.one(3);
      for (const id of lab.ids) await lab.crash(id);
      await lab.restart(...lab.ids);
      lab.one(3);

      const first = lab.leader();
      await lab.restart(first);
      lab.one(3);

      const second = lab.leader();
      lab.disconnect(second);
      const index = lab.one(2);
      await lab.restart(second);
      lab.until(() => lab.committedOn(index) === 3, 'the restarted replica to catch up');

      const third = lab.next(lab.leader());
      lab.disconnect(third);
      lab.one(2);
      await lab.restart(third);
      lab.one(3);
      lab.verify();
    },
  );

  seededTest(
    `Persist22C: five replicas keep committing while they are partitioned and restarted in rotation`,
    seed,
    async () => {
      await using lab = await Lab.open({ seed, replicas: 5 });
      for (let round = 0; round < 5; round++) {
        lab.one(5);
        const leader = lab.leader();
        const [a, b, c, d] = [1, 2, 3, 4].map((by) => lab.next(leader, by)) as [number, number, number, number];
        lab.disconnect(a, b);
        lab.one(3);
        lab.disconnect(leader, c, d);
        await lab.restart(a, b);
        lab.run(1_000);
        await lab.restart(c);
        lab.one(3); // a and b missed the last entry, and receive it from c.
        lab.connect(d, leader);
      }
      lab.one(5);
      lab.verify();
    },
  );

  seededTest(
    `Persist32C: after the leader and a follower crash, the restarted leader commits with the lagging third replica`,
    seed,
    async () => {
      await using lab = await Lab.open({ seed, replicas: 3 });
      lab.one(3);
      const leader = lab.leader();
      const [follower, third] = [lab.next(leader), lab.next(leader, 2)];
      lab.disconnect(third);
      const index = lab.one(2);
      await lab.crash(leader);
      await lab.crash(follower);
      lab.connect(third);
      await lab.restart(leader);
      lab.one(2);
      lab.until(() => lab.committedOn(index) === 2, 'the third replica to receive the entry that it missed');
      await lab.restart(follower);
      lab.one(3);
      lab.verify();
    },
  );

  seededTest(
    `Figure82C: when leaders crash with partially replicated entries, no applied entry is overwritten`,
    seed,
    async () => {
      await using lab = await Lab.open({ seed, replicas: 5, options: QUICK_ELECTIONS });
      lab.one(1);
      for (let turn = 0; turn < 1_000; turn++) {
        let leader = 0;
        for (const id of lab.ids) if (lab.isUp(id) && lab.propose(id) !== null) leader = id;
        lab.run(lab.chance(0.1) ? lab.below(500) : lab.below(13));
        if (leader !== 0) await lab.crash(leader);
        if (lab.ids.filter((id) => lab.isUp(id)).length >= 3) continue;
        const id = 1 + lab.below(5);
        if (!lab.isUp(id)) await lab.restart(id);
      }
      for (const id of lab.ids) if (!lab.isUp(id)) await lab.restart(id);
      lab.one(5);
      assert.ok(lab.raft(1).term > 40, `too few elections: the term is only ${lab.raft(1).term}`);
      lab.verify();
    },
  );
}

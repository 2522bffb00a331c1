// Tests from MIT 6.824, lab 2C, on a network that drops 10% of messages, and delays and reorders the others.
import assert from 'node:assert/strict';
import { seededTest, seeds } from '../support/seeds.js';
import type { Agreement } from '../support/simulated/agreement.js';
import { Lab, QUICK_ELECTIONS } from '../support/simulated/lab.js';

for (const seed of seeds(2401, 2402, 2403)) {
  seededTest(
    `UnreliableAgree2C: with 10% message loss, 245 proposals, five at a time, each commit within 10 s`,
    seed,
    async () => {
      await using lab = await Lab.open({ seed, replicas: 5 });
      lab.unreliable = true;
      let open: Agreement[] = [];
      for (let round = 1; round < 50; round++) {
        const front = lab.begin(1);
        open.push(...Array.from({ length: 4 }, () => lab.begin(1)));
        while (front.step() === 0) lab.run(5);
        open = open.filter((agreement) => agreement.step() === 0);
      }
      while (open.some((agreement) => agreement.step() === 0)) lab.run(5);
      lab.unreliable = false;
      lab.one(5);
      assert.ok(lab.log.last >= 49);
      lab.verify();
    },
  );

  seededTest(
    `Figure8Unreliable2C: under leader changes, message loss and reordering, no applied entry is overwritten`,
    seed,
    async () => {
      await using lab = await Lab.open({ seed, replicas: 5, options: QUICK_ELECTIONS });
      lab.unreliable = true;
      lab.one(1);
      for (let turn = 0; turn < 1_000; turn++) {
        if (turn === 200) lab.longReordering = true;
        let leader = 0;
        for (const id of lab.ids) if (lab.propose(id) !== null) leader = id;
        lab.run(lab.chance(0.1) ? lab.below(500) : lab.below(13));
        if (leader !== 0 && lab.chance(0.5)) lab.disconnect(leader);
        if (lab.ids.filter((id) => lab.isConnected(id)).length >= 3) continue;
        lab.connect(1 + lab.below(5));
      }
      lab.connect(...lab.ids);
      lab.one(5);
      assert.ok(lab.raft(1).term > 20, `too few elections: the term is only ${lab.raft(1).term}`);
      lab.unreliable = false;
      lab.verify();
    },
  );
}

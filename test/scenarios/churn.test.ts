// Churn tests from MIT's distributed systems course 6.824, lab 2C: clients keep proposing while replicas are
// partitioned, crash and restart. `commitOne(n)` proposes one write, waits until n replicas have applied it, and
// returns its index.
import assert from 'node:assert/strict';
import { seededTest, seeds } from '../support/seeds.js';
import { type Proposal, RaftHarness } from '../support/simulated/raft-harness.js';

const POLL_DELAYS_MS = [10, 20, 50, 100, 200];

/**
 * A client that proposes on every replica, polls for the commit for a limited time, and records the committed values.
 */
class ChurnClient {
  readonly committed: string[] = [];
  readonly #lab: RaftHarness;
  readonly #pauseMs: number;
  #stopped = false;

  constructor(lab: RaftHarness, clientIndex: number) {
    this.#lab = lab;
    this.#pauseMs = 79 + 17 * clientIndex; // Different pauses keep the clients out of lockstep.
    this.#propose();
  }

  stop(): void {
    this.#stopped = true;
  }

  #propose(): void {
    if (this.#stopped) return;
    let lastProposal: Proposal | null = null;
    for (const id of this.#lab.ids) lastProposal = this.#lab.propose(id) ?? lastProposal;
    if (lastProposal === null) this.#schedule(this.#pauseMs, () => this.#propose());
    else this.#pollForCommit(lastProposal, 0);
  }

  #pollForCommit(proposal: Proposal, attempt: number): void {
    if (this.#lab.log.isApplied(proposal.value)) {
      this.committed.push(proposal.value);
      this.#propose();
    } else if (attempt === POLL_DELAYS_MS.length) this.#propose();
    else this.#schedule(POLL_DELAYS_MS[attempt] ?? 0, () => this.#pollForCommit(proposal, attempt + 1));
  }

  #schedule(ms: number, callback: () => void): void {
    this.#lab.sim.time.at(this.#lab.now + ms, callback);
  }
}

for (const network of ['reliable', 'unreliable'] as const) {
  const name = network === 'reliable' ? 'ReliableChurn2C' : 'UnreliableChurn2C';
  for (const seed of network === 'reliable' ? seeds(2501, 2502, 2503) : seeds(2504, 2505, 2506)) {
    seededTest(
      `${name}: every value that a client saw committed is in the log and in every store after 40 rounds of churn`,
      seed,
      async () => {
        await using lab = await RaftHarness.open({ seed, replicas: 5 });
        lab.unreliable = network === 'unreliable';
        const clients = [0, 1, 2].map((clientIndex) => new ChurnClient(lab, clientIndex));
        for (let round = 0; round < 40; round++) {
          if (lab.randomBool(0.2)) lab.disconnect(1 + lab.randomInt(5));
          if (lab.randomBool(0.5)) {
            const id = 1 + lab.randomInt(5);
            if (lab.isUp(id)) lab.connect(id);
            else await lab.restart(id);
          }
          if (lab.randomBool(0.2)) await lab.crash(1 + lab.randomInt(5));
          lab.run(700); // Less than an election timeout.
        }
        lab.run(1_000);
        lab.unreliable = false;
        for (const id of lab.ids) if (!lab.isUp(id)) await lab.start(id);
        lab.connect(...lab.ids);
        for (const client of clients) client.stop();
        lab.run(1_000);
        lab.commitOne(5);
        const observedCommits = clients.flatMap(({ committed }) => committed);
        assert.ok(observedCommits.length > 50, `only ${observedCommits.length} values were committed`);
        const log = new Set(
          Array.from({ length: lab.log.maxAppliedIndex + 1 }, (_, index) => lab.log.valuesAt(index)).flat(),
        );
        for (const value of observedCommits)
          assert.ok(log.has(value), `${value} was committed but is missing from the log`);
        lab.verify();
      },
    );
  }
}

// Churn tests from MIT's distributed systems course 6.824, lab 2C: clients keep proposing while replicas are
// partitioned, crash and restart. `commitOne(n)` proposes one write, waits until n replicas have applied it, and
// returns its index.
import assert from 'node:assert/strict';
import { seededTest, seeds } from '../../support/seeds.js';
import { type Proposal, RaftHarness } from '../../support/simulated/raft-harness.js';

const POLL_DELAYS_MS = [10, 20, 50, 100, 200];
const ROUNDS_MIN = 40;
/** Some seeds leave no quorum in most rounds. They get more rounds, so that enough values are checked. */
const ROUNDS_MAX = 120;
const COMMITS_MIN = 51;

/**
 * A client that proposes on every replica, polls for the commit for a limited time, and records the committed values.
 */
class ChurnClient {
  readonly committed: string[] = [];
  readonly #harness: RaftHarness;
  readonly #pauseMs: number;
  #stopped = false;

  constructor(harness: RaftHarness, clientIndex: number) {
    this.#harness = harness;
    // The wait after no replica has accepted a proposal.
    this.#pauseMs = 79 + 17 * clientIndex; // Different pauses keep the clients out of lockstep.
    this.#propose();
  }

  stop(): void {
    this.#stopped = true;
  }

  #propose(): void {
    if (this.#stopped) return;
    let lastProposal: Proposal | null = null;
    // `propose` returns null unless the replica considers itself the leader.
    for (const id of this.#harness.ids) lastProposal = this.#harness.propose(id) ?? lastProposal;
    if (lastProposal === null) this.#schedule(this.#pauseMs, () => this.#propose());
    else this.#pollForCommit(lastProposal, 0);
  }

  #pollForCommit(proposal: Proposal, attempt: number): void {
    if (this.#harness.log.isApplied(proposal.value)) {
      this.committed.push(proposal.value);
      this.#propose();
    } else if (attempt === POLL_DELAYS_MS.length) this.#propose();
    else this.#schedule(POLL_DELAYS_MS[attempt] ?? 0, () => this.#pollForCommit(proposal, attempt + 1));
  }

  #schedule(ms: number, callback: () => void): void {
    this.#harness.sim.time.at(this.#harness.now + ms, callback);
  }
}

for (const network of ['reliable', 'unreliable'] as const) {
  // The names of the original tests. An unreliable network drops, delays and reorders Raft messages.
  const name = network === 'reliable' ? 'ReliableChurn2C' : 'UnreliableChurn2C';
  for (const seed of network === 'reliable' ? seeds(2501, 2502, 2503) : seeds(2504, 2505, 2506)) {
    seededTest(
      `${name}: every value that a client saw committed is in the log and in every store after churn`,
      seed,
      async () => {
        await using harness = await RaftHarness.open({ seed, replicas: 5 });
        harness.unreliable = network === 'unreliable';
        const clients = [0, 1, 2].map((clientIndex) => new ChurnClient(harness, clientIndex));
        const hasEnoughCommits = () => clients.flatMap(({ committed }) => committed).length >= COMMITS_MIN;
        for (let round = 0; round < (hasEnoughCommits() ? ROUNDS_MIN : ROUNDS_MAX); round++) {
          if (harness.randomBool(0.2)) harness.disconnect(1 + harness.randomInt(5));
          if (harness.randomBool(0.5)) {
            const id = 1 + harness.randomInt(5);
            if (harness.isUp(id)) harness.connect(id);
            else await harness.restart(id);
          }
          if (harness.randomBool(0.2)) await harness.crash(1 + harness.randomInt(5));
          harness.run(700); // Less than an election timeout.
        }
        harness.run(1_000);
        harness.unreliable = false;
        for (const id of harness.ids) if (!harness.isUp(id)) await harness.start(id);
        harness.connect(...harness.ids);
        for (const client of clients) client.stop();
        harness.run(1_000);
        harness.commitOne(5);
        const observedCommits = clients.flatMap(({ committed }) => committed);
        assert.ok(hasEnoughCommits(), `only ${observedCommits.length} values were committed`);
        // `harness.log` records the values that were applied at each log index.
        const log = new Set(
          Array.from({ length: harness.log.maxAppliedIndex + 1 }, (_, index) => harness.log.valuesAt(index)).flat(),
        );
        for (const value of observedCommits)
          assert.ok(log.has(value), `${value} was committed but is missing from the log`);
        // Every store must hold exactly the applied writes, including all acknowledged ones.
        harness.verify();
      },
    );
  }
}

import type { Proposal, RaftHarness } from './raft-harness.js';

/** The limit for the whole attempt, including retries. */
const COMMIT_TIMEOUT_MS = 10_000;
/** How long to wait for one proposal before making another. */
const PROPOSAL_TIMEOUT_MS = 2_000;
const NO_LEADER_RETRY_MS = 50;

export interface CommitOptions {
  /** Whether to propose again if the value is not applied within 2 s. Default: true. */
  readonly retry?: boolean;
  /** The size of the written value, not counting its key. Default: 0. */
  readonly bytes?: number;
}

/**
 * Tries to get one write applied on a given number of replicas. Proposes it on a connected leader, and proposes a new
 * write if that one times out.
 */
export class CommitAttempt {
  readonly #harness: RaftHarness;
  readonly #replicaCount: number;
  readonly #options: CommitOptions;
  readonly #deadline: number;
  #proposal: Proposal | null = null;
  #nextProposalAt = 0;

  constructor(harness: RaftHarness, replicaCount: number, options: CommitOptions) {
    this.#harness = harness;
    this.#replicaCount = replicaCount;
    this.#options = options;
    this.#deadline = harness.now + COMMIT_TIMEOUT_MS;
  }

  /**
   * Checks for progress, and proposes if a proposal is due.
   *
   * @returns The entry's index once enough replicas have applied it, and 0 until then.
   * @throws If the attempt has timed out.
   */
  poll(): number {
    const { now, log } = this.#harness;
    if (this.#proposal !== null && this.#harness.isAppliedOn(this.#proposal, this.#replicaCount))
      return log.entryIdOf(this.#proposal.value)?.index ?? 0;
    if (now < this.#nextProposalAt) return 0;
    if (now > this.#deadline || (this.#proposal !== null && this.#options.retry === false))
      throw new Error(
        `timed out waiting for ${this.#replicaCount} replicas to apply a proposal\n${this.#harness.sim.describe()}`,
      );
    this.#proposal = this.#propose();
    this.#nextProposalAt = now + (this.#proposal === null ? NO_LEADER_RETRY_MS : PROPOSAL_TIMEOUT_MS);
    return 0;
  }

  /**
   * Proposes a write on the first node that is a leader and is not cut off from the network. Returns null if there is
   * none.
   */
  #propose(): Proposal | null {
    for (const id of this.#harness.ids) {
      const proposal = this.#harness.isConnected(id) ? this.#harness.propose(id, this.#options.bytes) : null;
      if (proposal !== null) return proposal;
    }
    return null;
  }
}

import type { Lab, Proposal } from './lab.js';

const PATIENCE_MS = 10_000;
const PROPOSAL_PATIENCE_MS = 2_000;
const PAUSE_MS = 50;

export interface AgreementOptions {
  /** Whether to propose again if the value is not applied within 2 s. Default: true. */
  readonly retry?: boolean;
  /** The size of the written value, in addition to its key. */
  readonly bytes?: number;
}

/**
 * Tries to get one write applied on a given number of replicas. Proposes it on a connected leader, and proposes a new
 * write if that one times out.
 */
export class Agreement {
  readonly #lab: Lab;
  readonly #replicas: number;
  readonly #how: AgreementOptions;
  readonly #giveUpAt: number;
  #proposal: Proposal | null = null;
  #nextAt = 0;

  constructor(lab: Lab, replicas: number, how: AgreementOptions) {
    this.#lab = lab;
    this.#replicas = replicas;
    this.#how = how;
    this.#giveUpAt = lab.now + PATIENCE_MS;
  }

  /**
   * Checks for progress, and proposes if a proposal is due.
   *
   * @returns The entry's index once enough replicas have applied it, and 0 until then.
   * @throws If the attempt has timed out.
   */
  step(): number {
    const { now, log } = this.#lab;
    if (this.#proposal !== null && this.#lab.isOn(this.#proposal, this.#replicas))
      return log.placeOf(this.#proposal.value)?.index ?? 0;
    if (now < this.#nextAt) return 0;
    if (now > this.#giveUpAt || (this.#proposal !== null && this.#how.retry === false))
      throw new Error(`timed out waiting for ${this.#replicas} replicas to apply a proposal\n${this.#lab.sim.describe()}`);
    this.#proposal = this.#propose();
    this.#nextAt = now + (this.#proposal === null ? PAUSE_MS : PROPOSAL_PATIENCE_MS);
    return 0;
  }

  #propose(): Proposal | null {
    for (const id of this.#lab.ids) {
      const proposal = this.#lab.isConnected(id) ? this.#lab.propose(id, this.#how.bytes) : null;
      if (proposal !== null) return proposal;
    }
    return null;
  }
}

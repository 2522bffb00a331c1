/**
 * What has failed. Of the state machine: it `threw`, broke its `invariant`, lacks `determinism`, or its `snapshot` does not bring the state back.
 * Of eraft: `consistency` (a command was lost, doubled or out of order, an answer was old) and `liveness`.
 */
export type Check = 'threw' | 'invariant' | 'determinism' | 'snapshot' | 'consistency' | 'liveness';

/** What a simulation has found. */
export class SimulationFailure extends Error {
  override readonly name = 'SimulationFailure';
  readonly check: Check;
  readonly seed: number;

  constructor(check: Check, what: string, seed: number, cause?: unknown) {
    super(`${check}: ${what}\n  run it again with seed: ${seed}`, cause === undefined ? undefined : { cause });
    this.check = check;
    this.seed = seed;
  }
}

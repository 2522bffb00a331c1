/**
 * Identifies which check failed in a simulation.
 *
 * These indicate a bug in your state machine:
 * - `exception`: `apply` threw, or did not return one result per command.
 * - `invariant`: your `invariant` function threw or returned false.
 * - `determinism`: two instances applied the same commands, but differ in a result, a query result or their state.
 * - `snapshot`: `snapshot` or `restore` threw, or a restored instance differs from one that was never restored.
 *
 * These indicate a bug in eraft:
 * - `consistency`: a command was lost, duplicated or reordered, or a linearizable query returned stale data.
 * - `liveness`: a node failed, or the cluster did not recover after the faults ended.
 */
export type SimulationCheck = 'exception' | 'invariant' | 'determinism' | 'snapshot' | 'consistency' | 'liveness';

/**
 * The error with which `simulate` rejects when a check fails. If your code threw, that exception is the `cause`.
 *
 * @example
 * try {
 *   await simulate({ seed: 1, stateMachine: () => new Counter(), command: () => '1' });
 * } catch (error) {
 *   if (error instanceof SimulationFailure) console.error(error.check, error.seed);
 * }
 */
export class SimulationFailure extends Error {
  /** Always `'SimulationFailure'`. */
  override readonly name = 'SimulationFailure';
  /** The check that failed. */
  readonly check: SimulationCheck;
  /** The seed of the failed run. Pass it as the `seed` option to reproduce the failure. */
  readonly seed: number;

  /** @internal */
  constructor(check: SimulationCheck, description: string, seed: number, cause?: unknown) {
    super(
      `${check}: ${description}\n  to reproduce, run again with seed: ${seed}`,
      cause === undefined ? undefined : { cause },
    );
    this.check = check;
    this.seed = seed;
  }
}

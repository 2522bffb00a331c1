import { channel } from 'node:diagnostics_channel';

/**
 * Whether the assertions run that are too expensive for production, or whose failure would stop all replicas at once.
 * The tests and the simulator set the variable. Usage: `if (DEBUG_ASSERTIONS) invariant(…)`.
 */
export const DEBUG_ASSERTIONS = globalThis.process?.env.ERAFT_DEBUG_ASSERTIONS === '1';

/** Receives every `InvariantError` when it is created, so that the simulator also sees those that are caught. */
export const FAILED_ASSERTIONS = channel('eraft:internal:failed-assertion');

/** Thrown when an assertion fails. Its component is stopped, because continuing could produce wrong results. */
export class InvariantError extends Error {
  override readonly name = 'InvariantError';

  constructor(message: string) {
    super(message);
    FAILED_ASSERTIONS.publish(this);
  }
}

/**
 * Asserts that `condition` is true.
 *
 * `a`, `b` and `c` are values to include in the error message. They are separate parameters, so that a passing
 * assertion allocates nothing.
 *
 * @param claim - The expected condition, followed by the names of the values in order.
 * @throws {@link InvariantError} with the claim and the values.
 */
export function invariant(condition: boolean, claim: string, a?: number, b?: number, c?: number): asserts condition {
  if (!condition) fail(claim, a, b, c);
}

function fail(claim: string, ...numbers: (number | undefined)[]): never {
  const values = numbers.filter((n) => n !== undefined).join(', ');
  throw new InvariantError(values === '' ? `invariant violated: ${claim}` : `invariant violated: ${claim} (${values})`);
}

/** Exhaustiveness check for the `default` branch of a switch: a missing case fails to compile. */
export function unreachable(value: never): never {
  throw new InvariantError(`invariant violated: unhandled case (${JSON.stringify(value)})`);
}

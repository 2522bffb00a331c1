import { EraftError } from '../base/errors.js';
import type { StateMachineRuntime } from '../state-machine/runtime.js';
import { type SimulatedNode, TIMEOUT_MS } from './simulated-node.js';
import type { World } from './world.js';

/** An attempt never settles if its process crashes, so it is abandoned well after it should have timed out. */
const ATTEMPT_MS_MAX = 2 * TIMEOUT_MS;
const RETRY_MS = 50;

/** Retries `operation` until it succeeds, each time on a random one of the current `nodes`. */
export async function retryUntilSuccess<T>(
  world: World,
  nodes: Iterable<SimulatedNode>,
  operation: (runtime: StateMachineRuntime) => Promise<T>,
): Promise<T> {
  for (;;) {
    const runtime = world.prng.pick([...nodes]).process?.runtime;
    const attempt = runtime && operation(runtime).then((value) => ({ value }), ignoreEraftError);
    const result = await Promise.race([attempt, world.sleep(ATTEMPT_MS_MAX)]);
    if (result) return result.value;
    await world.sleep(RETRY_MS);
  }
}

/** Faults make calls fail with an `EraftError`. Any other error is a bug, and is rethrown. */
export function ignoreEraftError(error: unknown): undefined {
  if (!EraftError.is(error)) throw error;
}

// Decides when the warm-up of a benchmark ends.
import type { BenchPlan } from './plan.js';
import type { Recorder } from './recorder.js';

/**
 * Returns a function that reports whether the warm-up is over, given the time since its start. The warm-up lasts until
 * both its seconds and its operations are done. The operations are waived once all requests have failed for as long as
 * the request timeout, because a cluster that is down would never complete them.
 */
export function warmupCondition(
  plan: Pick<BenchPlan, 'warmupSeconds' | 'warmupOperations' | 'timeoutMs'>,
  recorder: Pick<Recorder, 'operations' | 'errors'>,
): (elapsedMs: number) => boolean {
  let lastProgress = { elapsedMs: 0, operations: 0, errors: 0 };
  return (elapsedMs) => {
    const { operations, errors } = recorder;
    if (operations > lastProgress.operations) lastProgress = { elapsedMs, operations, errors };
    const isDown = errors > lastProgress.errors && elapsedMs - lastProgress.elapsedMs >= plan.timeoutMs;
    return elapsedMs >= plan.warmupSeconds * 1_000 && (operations >= (plan.warmupOperations ?? 0) || isDown);
  };
}

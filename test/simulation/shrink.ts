// Searches for simpler options with which a seed still violates the same invariant.
import type { FaultName } from './faults/names.js';
import type { RunOptions } from './options.js';
import { type Result, runSeed } from './run-seed.js';

function kindOf(result: Result): string {
  return result.finding?.split(':', 1)[0] ?? '';
}

/** Yields variants of the options, each simplified in one respect. */
function* simpler(o: RunOptions): Generator<RunOptions> {
  for (const fault of o.faults) yield { ...o, faults: o.faults.filter((other: FaultName) => other !== fault) };
  if (o.safetyMs > 1_000) yield { ...o, safetyMs: Math.ceil(o.safetyMs / 2) };
  if (o.safetyMs > 1_000) yield { ...o, safetyMs: Math.ceil(o.safetyMs * 0.8) };
  if (o.clients > 1) yield { ...o, clients: o.clients - 1 };
  if (o.lanes > 1) yield { ...o, lanes: o.lanes - 1 };
  if (o.keys > 1) yield { ...o, keys: Math.ceil(o.keys / 2) };
  if (o.replicas > 1) yield { ...o, replicas: o.replicas - 1 };
  for (const name of ['loss', 'duplication', 'reordering', 'drift', 'jitterMs'] as const) {
    if (o[name] > 0) yield { ...o, [name]: 0 };
  }
  if (o.valueBytes > 8) yield { ...o, valueBytes: 8 };
  if (o.changeEveryMs > 0) yield { ...o, changeEveryMs: 0 };
  if (o.anew) yield { ...o, anew: false };
  if (o.httpClients > 0) yield { ...o, httpClients: o.httpClients - 1 };
  if (!o.healAll) yield { ...o, healAll: true };
}

/**
 * Greedily simplifies the options of a failing run.
 *
 * @param onProgress - Called with each simpler set of options that still fails.
 */
export async function shrink(
  failing: RunOptions,
  tell: (options: RunOptions, result: Result) => void,
): Promise<RunOptions> {
  const kind = kindOf(await runSeed(failing));
  let best = failing;
  for (let found = true; found; ) {
    found = false;
    for (const candidate of simpler(best)) {
      const result = await runSeed(candidate);
      if (kindOf(result) !== kind) continue;
      best = candidate;
      found = true;
      tell(candidate, result);
      break;
    }
  }
  return best;
}

// Three new processes each embed a replica, and a follower makes one call at a time. V8 optimizes code only after it has
// run often, so the first calls are the slowest, and those of a quiet service stay slow for long.
import { type Context, defineScenario, P50, P99, type Sample } from '../runner/scenario.js';
import type { Driver } from '../systems/driver.js';
import { startApplications } from '../systems/embedded.js';
import type { Load } from '../systems/load.js';

const DATA = { keys: 1, valueBytes: 256 };

interface Case {
  readonly load: Load;
  readonly isWarm: boolean;
}

async function measure({ load, isWarm }: Case, context: Context<'calls'>): Promise<Sample> {
  const { calls } = context.options;
  const [leader, follower] = (await startApplications(context, 3, DATA)) as [Driver, Driver];
  await leader.fill(DATA.keys);
  if (isWarm) await follower.run({ ...load, rate: undefined }, { operations: 10 * calls });
  const { figures, maxMs } = await follower.run(
    load,
    load.rate === undefined ? { operations: calls } : { seconds: context.seconds },
  );
  return { figures: { [P50]: figures[P50] as number, [P99]: figures[P99] as number, 'Slowest, ms': maxMs } };
}

export default defineScenario({
  summary: "the latency of an embedded replica's first calls, and at 100 calls per second",
  rounds: 3,
  seconds: 5,
  gates: [P50],
  options: {
    calls: { description: 'consecutive calls; a warm-up has ten times as many', default: '2000', smoke: '20' },
  },
  cases: Object.fromEntries(
    (['get', 'put'] as const).flatMap((operation): [string, Case][] => [
      [`${operation}, first calls`, { load: { operation, callers: 1 }, isWarm: false }],
      [`${operation}, after a warm-up`, { load: { operation, callers: 1 }, isWarm: true }],
      [`${operation}, 100 per second from the start`, { load: { operation, callers: 1, rate: 100 }, isWarm: false }],
    ]),
  ),
  systems: { eraft: async () => measure },
});

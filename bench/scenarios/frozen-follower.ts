// A leader may prefer one follower for its read rounds, so each is frozen in turn. The gets have a fixed rate, so that
// a stall counts for every get that it delays.
import { setTimeout as delay } from 'node:timers/promises';
import { defineScenario, P50, P99, type Sample } from '../runner/scenario.js';
import { type Driver, startFilledCluster } from '../systems/driver.js';
import type { EraftCluster } from '../systems/eraft-cluster.js';
import type { Load } from '../systems/load.js';

const SLOWEST = 'Slowest, ms';
const FROZEN_MS = 400;
/** Lets the previous follower catch up, because the next freeze makes it necessary for a quorum. */
const PAUSE_MS = 100;

/** Freezes every follower equally often, and at least once. */
async function freezeFollowers(cluster: EraftCluster, leader: number, seconds: number): Promise<void> {
  const followers = cluster.nodes.filter((node) => node !== leader).map((node) => cluster.process(node).handle);
  for (let ms = 0; ms < 1_000 * seconds; ms += followers.length * (PAUSE_MS + FROZEN_MS)) {
    for (const follower of followers) {
      await delay(PAUSE_MS);
      follower.kill('SIGSTOP');
      await delay(FROZEN_MS);
      follower.kill('SIGCONT');
    }
  }
}

async function measure(cluster: EraftCluster, driver: Driver, load: Load, seconds: number): Promise<Sample> {
  const leader = await cluster.leader();
  const readTerm = async () => (await cluster.metrics(leader))('eraft_term');
  const term = await readTerm();
  const [, { figures, maxMs }] = await driver.runDuring(load, () => freezeFollowers(cluster, leader, seconds));
  return { figures: { ...figures, [SLOWEST]: maxMs, Elections: (await readTerm()) - term } };
}

export default defineScenario({
  summary: 'the latency of gets on three nodes while one follower after the other is frozen with SIGSTOP',
  rounds: 3,
  seconds: 5,
  gates: [P99, P50],
  options: {},
  cases: {
    '1000 gets per second': { operation: 'get', callers: 1_000, connections: 1, rate: 1_000 },
  } as Record<string, Load>,
  systems: {
    async eraft(context) {
      const { cluster, driver } = await startFilledCluster(context, { keys: 1_000, valueBytes: 256 });
      return async (load, { seconds, warmup }) => {
        await driver.warmUp(load, warmup);
        return measure(cluster, driver, load, seconds);
      };
    },
  },
});

// Switches the cluster's cost budget between two values, while scripts run that exceed only the lower one. Replicas
// that used different budgets for an entry would diverge. A script that is stopped must have no effect (RedisAtomic).
import { EraftError } from '../../ts/base/errors.js';
import { MiB } from '../../ts/base/limits.js';
import { Prng } from '../../ts/simulation/prng.js';
import type { WorkloadDeps } from './client-loops.js';
import type { SimulationContext } from './faults/context.js';
import { Violation } from './invariant-checker.js';
import { sendMembershipRequest } from './members/admin-requests.js';
import { clientAddressOf } from './node.js';
import { ROOT_TOKEN } from './node-options.js';
import { RedisClient } from './redis-client.js';

const ROUND_PAUSE_MS = 500;
const BUDGETS = [64 * MiB, 128 * MiB];
/** A pattern is charged for its worst case, so this costs about 100 MiB but takes little time. */
const SCRIPT = `redis.call('hset', KEYS[1], ('a'):rep(500), '')
  local before = redis.call('hincrby', KEYS[1], 'before', 1)
  for i = 1, 20 do redis.call('hscan', KEYS[1], 0, 'match', ('z'):rep(10000)) end
  return before - redis.call('hincrby', KEYS[1], 'after', 1)`;

export function startBudgetWorkload(
  sim: SimulationContext,
  { options, network, loops, nodes, report }: WorkloadDeps,
): void {
  if (!options.budgetWorkload) return;
  const prng = new Prng(options.seed, 'budget workload');
  const timeoutMs = 3 * options.electionTimeoutMs;
  loops.start(ROUND_PAUSE_MS, async () => {
    sendMembershipRequest(sim, { type: 'costBudgets', unrestricted: prng.pick(BUDGETS) }, () => undefined);
    const address = clientAddressOf(prng.pick(nodes()).machineId);
    const connection = new RedisClient({ network, client: loops.processOf(1), address, token: ROOT_TOKEN, timeoutMs });
    const [reply] = await connection.send([['EVAL', SCRIPT, '1', 'r~budget']]);
    connection.close();
    const isStopped = reply instanceof EraftError;
    if (isStopped && !reply.message.includes('cost-budget')) throw reply;
    if (!isStopped && Number(reply) !== 0) throw new Violation('RedisAtomic', `${reply} stopped scripts had an effect`);
    report({ event: 'expensive-script', isStopped });
  });
}

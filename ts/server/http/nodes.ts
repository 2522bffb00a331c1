// /v1/cluster/nodes: lists the cluster's nodes, and changes its membership, its leader and cluster-wide settings.
// /v1/cluster/safe-to-stop: checks that the cluster can do without a node.

import { UINT32_MAX } from '../../base/limits.js';
import type { CallOptions } from '../../client/key-value.js';
import { COST_BUDGET_MAX, COST_BUDGET_MIN, pickCostBudgets } from '../../proto/cost-budgets.js';
import { VOTERS_MAX } from '../../proto/group-conf.js';
import { READ_LEASE_MS_MAX, READ_LEASE_MS_MIN } from '../../proto/read-lease-setting.js';
import { type Exchange, type HttpContext, requestTimeoutMs } from './exchange.js';
import { badRequest, Query } from './parse.js';
import { type HttpResponse, jsonResponse } from './problem.js';

/** The status is 409 if the node is not safe to stop, so that a script cannot overlook the answer. */
export async function safeToStop({ request }: Exchange, { service }: HttpContext): Promise<HttpResponse> {
  const id = new Query(request.query, ['id']).integer('id', 1, UINT32_MAX) ?? service.nodeId;
  const verdict = await service.safeToStop(id);
  return jsonResponse(verdict.safe ? 200 : 409, verdict);
}

export async function listNodes({ request, signal }: Exchange, { kv }: HttpContext): Promise<HttpResponse> {
  const timeoutMs = requestTimeoutMs(new Query(request.query, ['timeout']));
  return jsonResponse(200, await kv.cluster.nodes({ timeoutMs, signal }));
}

/**
 * Performs the change that the `op` parameter names:
 * - `remove` removes node `id`.
 * - `replace` replaces node `id` with node `by`.
 * - `cancelRemoval` keeps node `id`, whose removal or replacement is in progress.
 * - `lead` transfers leadership to node `id`.
 * - `voters` sets the number of voters to `count`.
 * - `readLease` sets the duration of read leases to `ms`, which may be `off`.
 * - `costBudgets` sets the cost budgets `unrestricted` and `restricted`.
 *
 * `force` confirms a change that reduces fault tolerance.
 */
export async function changeNodes({ request, signal }: Exchange, { kv }: HttpContext): Promise<HttpResponse> {
  const { cluster } = kv;
  const query = new Query(request.query, [
    'op',
    'id',
    'by',
    'count',
    'ms',
    'unrestricted',
    'restricted',
    'force',
    'timeout',
  ]);
  const options: CallOptions = { timeoutMs: requestTimeoutMs(query), signal };
  const changeOptions = { ...options, force: query.flag('force') };
  const nodeIdParameter = (name: string): number => query.requiredInteger(name, UINT32_MAX);
  switch (query.text('op')) {
    case 'remove':
      return jsonResponse(200, await cluster.remove(nodeIdParameter('id'), changeOptions));
    case 'replace':
      return jsonResponse(200, await cluster.replace(nodeIdParameter('id'), nodeIdParameter('by'), changeOptions));
    case 'cancelRemoval':
      return jsonResponse(200, await cluster.cancelRemoval(nodeIdParameter('id'), options));
    case 'lead':
      return jsonResponse(200, await cluster.lead(nodeIdParameter('id'), options));
    case 'voters':
      return jsonResponse(200, await cluster.setVoters(query.requiredOddInteger('count', VOTERS_MAX), options));
    case 'readLease': {
      const ms = query.text('ms') === 'off' ? null : query.integer('ms', READ_LEASE_MS_MIN, READ_LEASE_MS_MAX);
      if (ms === undefined) throw badRequest('parameter ms is required; use ms=off to turn read leases off');
      await cluster.setReadLease(ms, options);
      return jsonResponse(200, { readLeaseMs: ms });
    }
    case 'costBudgets': {
      const budget = (name: string) => query.integer(name, COST_BUDGET_MIN, COST_BUDGET_MAX);
      const budgets = pickCostBudgets({ unrestricted: budget('unrestricted'), restricted: budget('restricted') });
      return jsonResponse(200, await cluster.setCostBudgets(budgets, options));
    }
    default:
      throw badRequest('op must be remove, replace, cancelRemoval, lead, voters, readLease or costBudgets');
  }
}

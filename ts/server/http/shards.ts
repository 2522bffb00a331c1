// /v1/cluster/shards: lists the shards with their placement, and splits or moves them.

import { UINT32_MAX } from '../../base/limits.js';
import type { ShardLayout } from '../../client/admin/cluster.js';
import { layoutJson } from '../../client/admin/placement.js';
import type { CallOptions } from '../../client/key-value.js';
import { VOTERS_MAX } from '../../proto/group-conf.js';
import { pickSplitLimits, SPLIT_LIMIT_MAX, SPLIT_LIMITS_MIN, type SplitLimits } from '../../proto/splitting.js';
import { type Exchange, explicitTimeoutMs, type HttpContext } from './exchange.js';
import { badRequest, Query, requireIntegerInRange } from './parse.js';
import { type HttpResponse, jsonResponse } from './problem.js';

const CHANGE_PARAMETERS = ['op', 'id', 'key', 'node', 'nodes', 'from', 'force', 'count', 'size', 'load', 'timeout'];

/** Returns the current shard layout, or the earlier one whose number is the `at` parameter. */
export async function listShards({ request, signal }: Exchange, { kv }: HttpContext): Promise<HttpResponse> {
  const query = new Query(request.query, ['at', 'timeout']);
  const at = query.integer('at', 1, Number.MAX_SAFE_INTEGER);
  return layoutResponse(await kv.cluster.shards({ at, timeoutMs: explicitTimeoutMs(query), signal }));
}

/**
 * Performs the change that the `op` parameter names:
 * - `split` splits a shard at `key`.
 * - `move` moves the replicas of shard `id` to `nodes`, and keeps them there until `release`.
 * - `lead` makes `node` the preferred leader of shard `id`.
 * - `release` returns shard `id` to automatic placement.
 * - `replicas` sets the number of replicas per shard to `count`.
 * - `limits` sets the `size` (bytes) and `load` (operations per second) at which shards split automatically.
 * - `check` compares the replicas of shard `id`, or of all shards.
 * - `rebuild` replaces the data of the diverged replica of shard `id` on `node`. `from` names a trusted leader.
 *
 * `force` confirms a change that reduces fault tolerance.
 */
export async function changeShards({ request, signal }: Exchange, { kv }: HttpContext): Promise<HttpResponse> {
  const { cluster } = kv;
  const query = new Query(request.query, CHANGE_PARAMETERS);
  const options: CallOptions = { timeoutMs: explicitTimeoutMs(query), signal };
  const changeOptions = { ...options, force: query.flag('force') };
  const requiredId = (name: string): number => query.requiredInteger(name, UINT32_MAX);
  const optionalId = (name: string): number | undefined => query.integer(name, 1, UINT32_MAX);
  switch (query.text('op')) {
    case 'split':
      return layoutResponse(await cluster.split(query.required('key'), changeOptions));
    case 'move':
      return layoutResponse(await cluster.move(requiredId('id'), parseNodeIds(query), changeOptions));
    case 'lead':
      await cluster.lead(requiredId('node'), { ...options, shard: requiredId('id') });
      return layoutResponse(await cluster.shards(options));
    case 'release':
      return layoutResponse(await cluster.release(requiredId('id'), changeOptions));
    case 'replicas':
      return layoutResponse(await cluster.setReplicas(query.requiredOddInteger('count', VOTERS_MAX), changeOptions));
    case 'limits':
      return jsonResponse(200, await cluster.setSplitLimits(parseSplitLimits(query), options));
    case 'check':
      return jsonResponse(200, { shards: await cluster.check({ ...options, shard: optionalId('id') }) });
    case 'rebuild': {
      const [id, node, from] = [requiredId('id'), requiredId('node'), optionalId('from')];
      return jsonResponse(200, await cluster.rebuild(id, node, { ...options, from }));
    }
    default:
      throw badRequest('op must be split, move, lead, release, replicas, limits, check or rebuild');
  }
}

function layoutResponse(layout: ShardLayout): HttpResponse {
  return jsonResponse(200, layoutJson(layout));
}

/**
 * The value `off` becomes null, which disables that limit. An absent parameter is omitted, which leaves its limit
 * unchanged.
 */
function parseSplitLimits(query: Query): Partial<SplitLimits> {
  const parseLimit = (name: keyof SplitLimits) =>
    query.text(name) === 'off' ? null : query.integer(name, SPLIT_LIMITS_MIN[name], SPLIT_LIMIT_MAX);
  return pickSplitLimits({ size: parseLimit('size'), load: parseLimit('load') });
}

function parseNodeIds(query: Query): number[] {
  const list = Buffer.from(query.required('nodes')).toString('utf8').split(',');
  if (list.length > VOTERS_MAX) throw badRequest(`parameter nodes has ${list.length} ids; the limit is ${VOTERS_MAX}`);
  return [...new Set(list.map((id) => requireIntegerInRange(id, 1, UINT32_MAX, 'each id in parameter nodes')))];
}

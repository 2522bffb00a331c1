// /v1/cluster/shards: lists the shards with their placement, and splits or moves them.

import { UINT32_MAX } from '../../base/limits.js';
import type { Cluster, Configuration } from '../../client/admin/cluster.js';
import { configurationJson, moveWarning } from '../../client/admin/placement.js';
import type { CallOptions } from '../../client/key-value.js';
import { VOTERS_MAX } from '../../proto/group-conf.js';
import { pickSplitLimits, SPLIT_LIMIT_MAX, SPLIT_LIMITS_MIN, type SplitLimits } from '../../proto/splitting.js';
import { type Exchange, timeoutOf } from './exchange.js';
import { type Answer, json } from './problem.js';
import { badRequest, integerIn, Query } from './text.js';

export async function listShards({ request, served, signal }: Exchange): Promise<Answer> {
  const query = new Query(request.query, ['at', 'timeout']);
  const at = query.integer('at', 1, Number.MAX_SAFE_INTEGER);
  return answer(await served.cluster.shards({ at, timeoutMs: timeoutOf(query), signal }));
}

export async function changeShards({ request, served, signal }: Exchange): Promise<Answer> {
  const query = new Query(request.query, [
    'op',
    'id',
    'key',
    'node',
    'nodes',
    'force',
    'count',
    'size',
    'load',
    'timeout',
  ]);
  const options: CallOptions = { timeoutMs: timeoutOf(query), signal };
  const { cluster } = served;
  switch (query.text('op')) {
    case 'split':
      return answer(await cluster.split(query.needed('key'), options));
    case 'move':
      return answer(await move(cluster, query, options));
    case 'lead':
      await cluster.lead(query.neededInteger('node', UINT32_MAX), {
        ...options,
        shard: query.neededInteger('id', UINT32_MAX),
      });
      return answer(await cluster.shards(options));
    case 'release':
      return answer(await cluster.release(query.neededInteger('id', UINT32_MAX), options));
    case 'replicas':
      return answer(await cluster.setReplicas(query.neededOdd('count', VOTERS_MAX), options));
    case 'limits':
      return json(200, await cluster.setSplitLimits(limitsOf(query), options));
    default:
      throw badRequest('op must be split, move, lead, release, replicas or limits');
  }
}

async function move(cluster: Cluster, query: Query, options: CallOptions): Promise<Configuration> {
  const id = query.neededInteger('id', UINT32_MAX);
  const to = nodesOf(query);
  const doubt = query.flag('force') ? '' : moveWarning(await cluster.shards(options), id, to);
  if (doubt === '') return await cluster.move(id, to, options);
  throw badRequest(`${doubt}, and would be unavailable while one of its nodes is down; list three nodes, or add force=true`);
}

function answer(configuration: Configuration): Answer {
  return json(200, configurationJson(configuration));
}

function limitsOf(query: Query): Partial<SplitLimits> {
  const limit = (by: keyof SplitLimits) =>
    query.text(by) === 'off' ? null : query.integer(by, SPLIT_LIMITS_MIN[by], SPLIT_LIMIT_MAX);
  return pickSplitLimits({ size: limit('size'), load: limit('load') });
}

function nodesOf(query: Query): number[] {
  const list = Buffer.from(query.needed('nodes')).toString('utf8').split(',');
  if (list.length > VOTERS_MAX) throw badRequest(`parameter nodes has ${list.length} ids; the limit is ${VOTERS_MAX}`);
  return [...new Set(list.map((id) => integerIn(id, 1, UINT32_MAX, 'each id in parameter nodes')))];
}

// /v1/cluster/nodes: lists the cluster's nodes and changes its membership.
import { UINT32_MAX } from '../../base/limits.js';
import type { CallOptions } from '../../client/key-value.js';
import { VOTERS_MAX } from '../../proto/group-conf.js';
import { type Exchange, timeoutOf } from './exchange.js';
import { type Answer, json } from './problem.js';
import { badRequest, Query } from './text.js';

export async function listNodes({ request, served, signal }: Exchange): Promise<Answer> {
  const timeoutMs = timeoutOf(new Query(request.query, ['timeout']));
  return json(200, await served.cluster.nodes({ timeoutMs, signal }));
}

export async function changeNodes({ request, served, signal }: Exchange): Promise<Answer> {
  const query = new Query(request.query, ['op', 'id', 'by', 'count', 'timeout']);
  const options: CallOptions = { timeoutMs: timeoutOf(query), signal };
  const { cluster } = served;
  const idOf = (name: string): number => query.neededInteger(name, UINT32_MAX);
  switch (query.text('op')) {
    case 'remove':
      return json(200, await cluster.remove(idOf('id'), options));
    case 'replace':
      return json(200, await cluster.replace(idOf('id'), idOf('by'), options));
    case 'lead':
      return json(200, await cluster.lead(idOf('id'), options));
    case 'voters':
      return json(200, await cluster.setVoters(query.neededOdd('count', VOTERS_MAX), options));
    default:
      throw badRequest('op must be remove, replace, lead or voters');
  }
}

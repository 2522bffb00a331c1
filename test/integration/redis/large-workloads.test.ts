// test/e2e/cluster/large-requests.test.ts runs the same table on three nodes and several shards.
import { LARGE_WORKLOADS } from '../../support/large-workloads.js';
import { redisTest } from '../../support/redis.js';

for (const [name, run] of Object.entries(LARGE_WORKLOADS))
  redisTest(`the default settings allow ${name}`, ({ redis, port }) => run(redis, port));

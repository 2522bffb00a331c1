import type { RedisReads } from '../../ts/proto/redis-reads.js';

/** A GET of the key `a/1`. */
export const SAMPLE_READS: RedisReads = {
  commands: [[Buffer.from('get'), Buffer.from('a/1')]],
  keys: [Buffer.from('a/1')],
  hasUndeclaredKeys: false,
  scope: undefined,
  database: 0,
  resp3: false,
  unixMicros: 0,
  seed: 0,
  costMax: 2 ** 20,
};

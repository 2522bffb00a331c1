// Recognizes the job queues of Redis libraries, so that no split divides one. Every step of a job uses several keys of
// its queue, whose names BullMQ and Bull build inside scripts. A divided queue still works, but each step becomes a
// cross-shard transaction with several attempts.
//
// All keys of a queue begin with its *queue prefix*, such as `bull:emails:`. Applications choose both parts of it, so a
// queue is recognized by the names and types of the keys that its library maintains under that prefix.
import { fromLatin1 } from '../../base/bytes.js';
import { contains } from '../../base/key-range.js';
import { LIMITS } from '../../base/limits.js';
import { copyBody, type InternalClient } from '../../kv/internal-client.js';
import type { ShardRange, SplitRule } from '../../kv/split/split-key.js';
import { stampRequest } from '../../proto/command-batch.js';
import { FRAME } from '../../proto/frame.js';
import { CONSISTENCY, decodeReadResult, READ_FLAG, ReadKeyBuffer } from '../../proto/read-batch.js';

/** The types of the keys that queue libraries maintain, by the part of their name that follows the queue prefix. */
const QUEUE_KEY_TYPES = Object.entries({
  meta: 'hash',
  id: 'string',
  'stalled-check': 'string',
  events: 'stream',
  wait: 'list',
  paused: 'list',
  active: 'list',
  delayed: 'zset',
  completed: 'zset',
  failed: 'zset',
  queues: 'set',
});
/** A queue prefix ends with a colon. Only this many colons of a key are tried, from the left. */
const COLONS_MAX = 16;

export const JOB_QUEUE_SPLIT_RULE: SplitRule = {
  subject: 'job queue',
  mayApplyTo: (key) => key.includes(':'),
  findIndivisiblePrefix: findQueuePrefix,
};

/** @param names - The entries of `QUEUE_KEY_TYPES` that exist under `prefix`. */
function isQueue(prefix: string, names: readonly string[]): boolean {
  // The job keys of RQ do not contain the name of their queue, so all of its queues count as one.
  if (prefix.endsWith('rq:') && names.includes('queues')) return true;
  // A queue of BullMQ always has `meta`, and one of Bull has `id`. Either alone is too common a name.
  return names.length >= 2 && (names.includes('meta') || names.includes('id'));
}

/** Looks for the outermost queue around `key`, among the keys of one shard. @throws EraftError if the read fails. */
async function findQueuePrefix(client: InternalClient, shard: ShardRange, key: string): Promise<string | undefined> {
  const prefixes = [...key.matchAll(/:/g)].slice(0, COLONS_MAX).map(({ index }) => key.slice(0, index + 1));
  const candidates = prefixes.flatMap((prefix) => QUEUE_KEY_TYPES.map(([name]) => prefix + name));
  const types = await readTypes(client, shard, candidates);
  return prefixes.find((prefix) => {
    const names = QUEUE_KEY_TYPES.flatMap(([name, type]) => (types.get(prefix + name) === type ? name : []));
    return isQueue(prefix, names);
  });
}

/** Returns the types of those `keys` that exist in the shard. */
async function readTypes(
  client: InternalClient,
  shard: ShardRange,
  keys: readonly string[],
): Promise<ReadonlyMap<string, string>> {
  const types = new Map<string, string>();
  const shardKeys = keys.filter((key) => key.length <= LIMITS.keyBytesMax && contains(shard, key));
  if (shardKeys.length === 0) return types;
  const buffer = new ReadKeyBuffer();
  for (const key of shardKeys) buffer.add(fromLatin1(key));
  const frame = buffer.encodeFrame(CONSISTENCY.linearizable, READ_FLAG.noValues, /* minRevision */ 0);
  stampRequest(frame, FRAME.read, /* requestId */ 0, /* deadlineMs */ 0, shard.group);
  const { entries } = decodeReadResult(await client.request(frame, FRAME.readReply, copyBody));
  for (const key of shardKeys) if (entries.next() && entries.present) types.set(key, entries.collection ?? 'string');
  return types;
}

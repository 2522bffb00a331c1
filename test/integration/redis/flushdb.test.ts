// FLUSHDB deletes through the client that all Redis connections of a user share.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { LIMITS } from '../../../ts/base/limits.js';
import { keyspaceCommands } from '../../../ts/redis/listener/keyspace-commands.js';
import { Siblings } from '../../../ts/redis/listener/siblings.js';

test('FLUSHDB holds back other connections for one bounded deletion at a time, and reports a partial result', async () => {
  const limits: number[] = [];
  const deleteRange = async ({ limit }: { limit: number }) => {
    if (limits.push(limit) === 3) throw new EraftError('ERAFT_UNAVAILABLE', 'injected');
    return { count: limit };
  };
  const { flushdb } = keyspaceCommands({ siblings: new Siblings() } as never);
  const session = { database: 0, store: { deleteRange }, paced: (step: () => unknown) => step() };
  const flush = async () => await flushdb.run?.(session as never, [Buffer.from('flushdb')]);
  await assert.rejects(flush, { code: 'ERAFT_OUTCOME_UNKNOWN' });
  assert.deepEqual(limits, Array(3).fill(LIMITS.deleteRangeKeysMax));
});

test('FLUSHDB with an empty argument is an error, and deletes nothing', async () => {
  const { flushdb } = keyspaceCommands({ siblings: new Siblings() } as never);
  const session = { database: 0, paced: () => assert.fail('a deletion has started') };
  const flush = async () => await flushdb.run?.(session as never, [Buffer.from('flushdb'), Buffer.alloc(0)]);
  await assert.rejects(flush, { code: 'ERR' });
});

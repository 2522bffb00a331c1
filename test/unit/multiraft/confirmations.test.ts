import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Confirmations, type ConfirmationsOptions } from '../../../ts/multiraft/damage/confirmations.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';

/** The local replica of shard 2 has all keys. A peer has split off shard 3 at `m`, and confirms both. */
function isCovered(endInShardMap: string): boolean {
  const options = {
    clock: new ProcessClock(new VirtualTime()),
    random: () => 0,
    stateMachine: { keyRange: () => ({ end: new Uint8Array(0), system: false }) },
    shardMap: { shardOf: () => ({ group: 3, start: 'm', end: endInShardMap }) },
  };
  const confirmations = new Confirmations(options as unknown as ConfirmationsOptions, 'removal');
  const copy = { id: confirmations.id, replica: 2, index: 1, system: false, nodes: [2], learners: [] };
  confirmations.add({ type: 'copyConfirmation', ...copy, group: 2, end: 'm' });
  confirmations.add({ type: 'copyConfirmation', ...copy, group: 3, end: '' });
  return confirmations.coversLocalRange(2, () => true);
}

test('a descriptor with an empty key range confirms no copy, and does not cause an endless search', () => {
  assert.deepEqual([isCovered(''), isCovered('m')], [true, false]);
});

// ShardMapCache: merging shard descriptors that arrive in any order.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ShardMapCache } from '../../ts/cluster/atlas.js';
import type { ShardDescriptor } from '../../ts/proto/group-words.js';
import { fc } from '../support/fast-check.js';

const facts = { group: 2, index: 9, start: '', end: '', system: false, learners: [], bytes: 0, confIndex: 1 };
const told = { ...facts, nodes: [1, 2, 3], leader: 2, term: 3, hasSteppedDown: false };

test("a shard's leader is reported only while its node is reachable", () => {
  const atlas = new ShardMapCache(1);
  atlas.merge(told);
  assert.equal(atlas.find(2)?.leader, 0);
  atlas.onNodeReachable(2);
  assert.equal(atlas.find(2)?.leader, 2);
  atlas.onNodeUnreachable(2);
  atlas.merge({ ...told, index: 10, bytes: 5 });
  assert.equal(atlas.find(2)?.leader, 0);
  atlas.onNodeReachable(3);
  atlas.merge({ ...told, term: 4, leader: 3 });
  assert.equal(atlas.find(2)?.leader, 3);
});

test('after a leader reports that it stepped down, later descriptors of the same term do not restore it', () => {
  const atlas = new ShardMapCache(1);
  atlas.onNodeReachable(2);
  atlas.merge(told);
  assert.ok(atlas.merge({ ...told, hasSteppedDown: true }));
  atlas.merge(told);
  atlas.merge({ ...told, index: 10 });
  assert.equal(atlas.find(2)?.leader, 0);
  atlas.merge({ ...told, term: 4 });
  assert.equal(atlas.find(2)?.leader, 2);
});

test('caches that received different descriptors in any order converge through anti-entropy', () => {
  const count = fc.nat(3);
  const moment = fc.record({ group: fc.integer({ min: 1, max: 600 }), term: count, conf: count, splits: count });
  /**
   * Descriptors that are consistent with each other: the term, the configuration version and the number of splits
   * determine the other fields.
   */
  const news = moment.chain(({ group, term, conf: confIndex, splits }) =>
    fc.record({ over: fc.boolean(), index: count }).map(
      ({ over, index }): ShardDescriptor => ({
        ...{ group, start: `${group}`, end: splits === 0 ? '' : `${group}${9 - splits}`, system: false },
        ...{ nodes: [confIndex, confIndex + 1], learners: [], confIndex, index, bytes: index },
        ...{ term, leader: term, hasSteppedDown: term > 0 && over },
      }),
    ),
  );
  const heard = fc.array(fc.array(news, { maxLength: 30 }), { minLength: 2, maxLength: 4 });
  fc.assert(
    fc.property(heard, (ofNodes) => {
      const atlases = ofNodes.map((all) => {
        const atlas = new ShardMapCache(1);
        for (const one of all) atlas.merge(one);
        return atlas;
      });
      for (const from of atlases)
        for (const to of atlases) for (const one of from.descriptorsDifferingFrom(to.digest.buckets)) to.merge(one);
      for (const from of atlases)
        for (const to of atlases) for (const one of from.descriptorsDifferingFrom(to.digest.buckets)) to.merge(one);
      const [first, ...others] = atlases;
      const known = (atlas: ShardMapCache | undefined) => atlas?.shards.map(({ index, bytes, ...rest }) => rest);
      for (const other of others) {
        assert.equal(other.digest.total, first?.digest.total);
        assert.deepEqual([...other.descriptorsDifferingFrom(first?.digest.buckets ?? [])], []);
        assert.deepEqual(known(other), known(first));
      }
    }),
  );
});

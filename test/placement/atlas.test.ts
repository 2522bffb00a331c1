// What a node knows of shards from what it is told, in whatever order.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Atlas } from '../../ts/cluster/atlas.js';
import type { ShardFacts } from '../../ts/proto/group-words.js';
import { fc } from '../support/fast-check.js';

const facts = { group: 2, index: 9, start: '', end: '', system: false, learners: [], bytes: 0, conf: 1 };
const told = { ...facts, nodes: [1, 2, 3], leader: 2, term: 3, over: false };

test('a node leads nothing as long as it cannot be reached, whoever tells so; once it can be, it does', () => {
  const atlas = new Atlas(1);
  atlas.learn(told);
  assert.equal(atlas.find(2)?.leader, 0);
  atlas.onFound(2);
  assert.equal(atlas.find(2)?.leader, 2);
  atlas.onLost(2);
  atlas.learn({ ...told, index: 10, bytes: 5 });
  assert.equal(atlas.find(2)?.leader, 0);
  atlas.onFound(3);
  atlas.learn({ ...told, term: 4, leader: 3 });
  assert.equal(atlas.find(2)?.leader, 3);
});

test('who says that it leads no more is believed, whatever others still say of that term', () => {
  const atlas = new Atlas(1);
  atlas.onFound(2);
  atlas.learn(told);
  assert.ok(atlas.learn({ ...told, over: true }));
  atlas.learn(told);
  atlas.learn({ ...told, index: 10 });
  assert.equal(atlas.find(2)?.leader, 0);
  atlas.learn({ ...told, term: 4 });
  assert.equal(atlas.find(2)?.leader, 2);
});

test('nodes that heard different news, in any order, know the same as soon as each has told the others what differs', () => {
  const count = fc.nat(3);
  const moment = fc.record({ group: fc.integer({ min: 1, max: 600 }), term: count, conf: count, splits: count });
  /** What is true of a group follows from term, members and splits. */
  const news = moment.chain(({ group, term, conf, splits }) =>
    fc.record({ over: fc.boolean(), index: count }).map(
      ({ over, index }): ShardFacts => ({
        ...{ group, start: `${group}`, end: splits === 0 ? '' : `${group}${9 - splits}`, system: false },
        ...{ nodes: [conf, conf + 1], learners: [], conf, index, bytes: index },
        ...{ term, leader: term, over: term > 0 && over },
      }),
    ),
  );
  const heard = fc.array(fc.array(news, { maxLength: 30 }), { minLength: 2, maxLength: 4 });
  fc.assert(
    fc.property(heard, (ofNodes) => {
      const atlases = ofNodes.map((all) => {
        const atlas = new Atlas(1);
        for (const one of all) atlas.learn(one);
        return atlas;
      });
      for (const from of atlases)
        for (const to of atlases) for (const one of from.differing(to.digest.parts)) to.learn(one);
      for (const from of atlases)
        for (const to of atlases) for (const one of from.differing(to.digest.parts)) to.learn(one);
      const [first, ...others] = atlases;
      const known = (atlas: Atlas | undefined) => atlas?.shards.map(({ index, bytes, ...rest }) => rest);
      for (const other of others) {
        assert.equal(other.digest.total, first?.digest.total);
        assert.deepEqual([...other.differing(first?.digest.parts ?? [])], []);
        assert.deepEqual(known(other), known(first));
      }
    }),
  );
});

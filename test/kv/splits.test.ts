// Shard splits, and the routing of requests to the parent and the child.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeRegisterFrame, stampRequest } from '../../ts/proto/command-batch.js';
import { FRAME, stampNeighbor } from '../../ts/proto/frame.js';
import { encodeScanRequest, SNAPSHOT } from '../../ts/proto/scan-frames.js';
import { codeOf, putFrame, readFrame } from '../support/simulated/frames.js';
import { base64, of, place, until } from '../support/simulated/shards.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';

test('after a split, both shards are served, and each rejects the keys of the other', async () => {
  await using sim = await Simulation.start({ seed: 901 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  assert.equal(
    codeOf(
      asker.ask(
        leader,
        putFrame([
          { key: 'a', value: '1' },
          { key: 'x', value: '2' },
        ]),
      ),
    ),
    'written',
  );
  const { shards } = await place(sim, leader, { type: 'split', key: base64('m') });
  assert.deepEqual(
    shards.map(({ shard, start, end }) => [shard, start, end]),
    [
      [2, '', base64('m')],
      [3, base64('m'), ''],
    ],
  );
  for (const id of sim.ids) {
    const left = asker.ask(id, of(2, readFrame(['a'])));
    const right = asker.ask(id, of(3, readFrame(['x'])));
    assert.deepEqual(
      [left, right].map((answer) => (answer.kind === 'values' ? answer.values : answer)),
      [['1'], ['2']],
    );
    assert.equal(codeOf(asker.ask(id, of(2, readFrame(['x'])))), 'ERAFT_NOT_HERE');
    const wrong = asker.ask(id, of(3, putFrame([{ key: 'a', value: '3' }])));
    assert.deepEqual([wrong.kind, wrong.kind === 'written' && wrong.status], ['written', 5]);
    assert.equal(codeOf(asker.ask(id, of(3, putFrame([{ key: 'y', value: `${id}` }])))), 'written');
  }
});

test('a split takes a few round trips and does not wait for a timer', async () => {
  await using sim = await Simulation.start({ seed: 902 });
  const leader = sim.untilLeader();
  await place(sim, leader, { type: 'split', key: base64('a') });
  const began = sim.time.now();
  for (const key of 'bcdefghijk') await place(sim, leader, { type: 'split', key: base64(key) });
  const ms = (sim.time.now() - began) / 10;
  assert.ok(ms < 50, `${ms} ms per split`);
});

test('a stale read with minRevision gets a wrong-shard error if its key moves before or while it waits', async () => {
  await using sim = await Simulation.start({ seed: 904 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  const wanted = { stale: true, minRevision: 1_000, deadlineMs: 5_000 };
  const begun = asker.send(leader, readFrame(['x'], wanted));
  await place(sim, leader, { type: 'split', key: base64('m') });
  await until(sim, () => asker.answers.has(begun), 'the response to the read that started before the split', 200);
  assert.equal(codeOf(asker.answers.get(begun) ?? { kind: 'other', frame: 0 }), 'ERAFT_NOT_HERE');
  const page = { linearizable: false, minRevision: 1_000, snapshot: SNAPSHOT.none, limit: 9, pageBytes: 1_000 };
  const range = { first: Buffer.from('n'), end: Buffer.from('p'), reverse: false, keysOnly: false };
  const asked = [
    asker.send(leader, of(2, readFrame(['x'], wanted))),
    asker.send(leader, readFrame(['a'], wanted)),
    asker.send(leader, of(2, Buffer.from(encodeScanRequest({ ...page, ...range })))),
  ];
  await until(sim, () => asked.every((one) => asker.answers.has(one)), 'responses from shards that do not have the keys', 200);
  for (const one of asked)
    assert.equal(codeOf(asker.answers.get(one) ?? { kind: 'other', frame: 0 }), 'ERAFT_NOT_HERE');
});

test('a client with a route from before the first split gets a wrong-shard error even if the meta group has no leader', async () => {
  await using sim = await Simulation.start({ seed: 905, ids: [1, 2, 3, 4, 5] });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  assert.equal(codeOf(asker.ask(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  await place(sim, leader, { type: 'split', key: base64('m') });
  const [one = 0, ...others] = sim.ids.filter((id) => id !== leader);
  await until(sim, () => sim.process(one).host?.shardMap.find(1)?.system === true, 'a follower to learn of the split');
  for (const id of [leader, ...others.slice(0, 2)]) await sim.crash(id);
  await until(sim, () => sim.process(one).host?.group.raft.leader === 0, 'the meta group to lose its leader');
  const session = Buffer.from(encodeRegisterFrame(new Uint8Array(8).fill(7)));
  stampRequest(session, FRAME.write, 1, 5_000);
  const first = [session, readFrame(['a']), putFrame([{ key: 'a', value: '2' }])].map((frame) => {
    stampNeighbor(frame, 1);
    return asker.send(one, frame);
  });
  await until(sim, () => first.every((asked) => asker.answers.has(asked)), 'immediate responses', 50);
  for (const asked of first)
    assert.equal(codeOf(asker.answers.get(asked) ?? { kind: 'other', frame: 0 }), 'ERAFT_NOT_HERE');
});

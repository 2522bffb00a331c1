// Shard splits, and the routing of requests afterwards. Each shard is a Raft group with the same id. Group 1, the meta
// group, stores cluster metadata. It also stores all client keys until the first split, which moves them to shards 2
// and 3. A request frame goes to group 1 unless `withGroup` selects another group.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeRegisterFrame, stampRequest } from '../../../ts/proto/command-batch.js';
import { FRAME, stampNeighbor } from '../../../ts/proto/frame.js';
import { BATCH_STATUS } from '../../../ts/proto/result-batch.js';
import { encodeScanRequest, SNAPSHOT } from '../../../ts/proto/scan-frames.js';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { base64, requestPlacement, runUntilAsync, withGroup } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

test('after a split, both shards are served, and each rejects the keys of the other', async () => {
  await using sim = await Simulation.start({ seed: 901 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  assert.equal(
    errorCodeOrKind(
      client.call(
        leader,
        putFrame([
          { key: 'a', value: '1' },
          { key: 'x', value: '2' },
        ]),
      ),
    ),
    'written',
  );
  const { shards } = await requestPlacement(sim, leader, { type: 'split', key: base64('m') });
  assert.deepEqual(
    shards.map(({ shard, start, end }) => [shard, start, end]),
    [
      [2, '', base64('m')],
      [3, base64('m'), ''],
    ],
  );
  for (const id of sim.ids) {
    const left = client.call(id, withGroup(2, readFrame(['a'])));
    const right = client.call(id, withGroup(3, readFrame(['x'])));
    assert.deepEqual(
      [left, right].map((response) => (response.kind === 'values' ? response.values : response)),
      [['1'], ['2']],
    );
    assert.equal(errorCodeOrKind(client.call(id, withGroup(2, readFrame(['x'])))), 'ERAFT_WRONG_SHARD');
    const misrouted = client.call(id, withGroup(3, putFrame([{ key: 'a', value: '3' }])));
    // 'written' is the kind of every write response, even a rejection.
    assert.equal(misrouted.kind === 'written' ? misrouted.status : misrouted, BATCH_STATUS.wrongShard);
    assert.equal(errorCodeOrKind(client.call(id, withGroup(3, putFrame([{ key: 'y', value: `${id}` }])))), 'written');
  }
});

test('a split takes a few round trips and does not wait for a timer', async () => {
  await using sim = await Simulation.start({ seed: 902 });
  const leader = sim.waitForLeader();
  await requestPlacement(sim, leader, { type: 'split', key: base64('a') });
  const startedAt = sim.time.now();
  for (const key of 'bcdefghijk') await requestPlacement(sim, leader, { type: 'split', key: base64(key) });
  const ms = (sim.time.now() - startedAt) / 10;
  assert.ok(ms < 50, `${ms} ms per split`);
});

test('a stale read with minRevision gets a wrong-shard error if its key moves before or while it waits', async () => {
  await using sim = await Simulation.start({ seed: 904 });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  // The shard never reaches revision 1,000 in this test, so a read with these options waits.
  const readOptions = { stale: true, minRevision: 1_000, deadlineMs: 5_000 };
  const earlyRead = client.send(leader, readFrame(['x'], readOptions));
  await requestPlacement(sim, leader, { type: 'split', key: base64('m') });
  await runUntilAsync(
    sim,
    () => client.responses.has(earlyRead),
    'the response to the read that started before the split',
    /* timeoutMs */ 200,
  );
  // The fallback after `??` only satisfies the type checker: the response has arrived.
  assert.equal(errorCodeOrKind(client.responses.get(earlyRead) ?? { kind: 'other', frame: 0 }), 'ERAFT_WRONG_SHARD');
  const pageOptions = { linearizable: false, minRevision: 1_000, snapshot: SNAPSHOT.none, limit: 9, pageBytes: 1_000 };
  const range = { first: Buffer.from('n'), end: Buffer.from('p'), reverse: false, keysOnly: false };
  const requestIds = [
    client.send(leader, withGroup(2, readFrame(['x'], readOptions))),
    client.send(leader, readFrame(['a'], readOptions)),
    client.send(leader, withGroup(2, Buffer.from(encodeScanRequest({ ...pageOptions, ...range })))),
  ];
  await runUntilAsync(
    sim,
    () => requestIds.every((id) => client.responses.has(id)),
    'responses from shards that do not have the keys',
    /* timeoutMs */ 200,
  );
  for (const id of requestIds)
    assert.equal(errorCodeOrKind(client.responses.get(id) ?? { kind: 'other', frame: 0 }), 'ERAFT_WRONG_SHARD');
});

test('a client with a route from before the first split gets a wrong-shard error even if the meta group has no leader', async () => {
  await using sim = await Simulation.start({ seed: 905, ids: [1, 2, 3, 4, 5] });
  const client = new FrameClient(sim);
  const leader = sim.waitForLeader();
  assert.equal(errorCodeOrKind(client.call(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  await requestPlacement(sim, leader, { type: 'split', key: base64('m') });
  const [id = 0, ...others] = sim.ids.filter((id) => id !== leader);
  await runUntilAsync(
    sim,
    // After the split, group 1 holds only system keys, which store metadata.
    () => sim.node(id).multiRaft?.shardMap.find(1)?.system === true,
    'a follower to learn of the split',
  );
  for (const id of [leader, ...others.slice(0, 2)]) await sim.crash(id);
  await runUntilAsync(sim, () => sim.node(id).multiRaft?.metaReplica.leader === 0, 'the meta group to lose its leader');
  const registerSession = Buffer.from(encodeRegisterFrame(new Uint8Array(8).fill(7)));
  stampRequest(registerSession, FRAME.write, /* requestId */ 1, /* deadlineMs */ 5_000);
  const requestIds = [registerSession, readFrame(['a']), putFrame([{ key: 'a', value: '2' }])].map((frame) => {
    // The neighbor is the next shard in key order, according to the client's map. A node uses it to detect a split that
    // the client has missed.
    stampNeighbor(frame, 'none');
    return client.send(id, frame);
  });
  await runUntilAsync(
    sim,
    () => requestIds.every((requestId) => client.responses.has(requestId)),
    'immediate responses',
    /* timeoutMs */ 50,
  );
  for (const requestId of requestIds)
    assert.equal(errorCodeOrKind(client.responses.get(requestId) ?? { kind: 'other', frame: 0 }), 'ERAFT_WRONG_SHARD');
});

// The placement controller moves shards (key ranges, one Raft group each) to their target nodes. These tests check the
// commands that it sends to a cluster that never executes them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlacementController } from '../../../ts/placement/controller.js';
import { ShardMapCache } from '../../../ts/placement/shard-map-cache.js';
import type { ControlMessage, ShardDescriptor } from '../../../ts/proto/control-messages.js';
import { initialConf } from '../../../ts/proto/group-conf.js';
import type { PlacementRequest } from '../../../ts/proto/placement.js';
import { MemorySystemKeys } from './memory-system-keys.js';

const MINUTE_MS = 60_000;

/**
 * Creates a controller for shards that are all on node 1. `targetNodes` maps each shard's group id to the node that an
 * operator has pinned it to, so that the controller must move it there.
 */
function setUpController(targetNodes: Readonly<Record<number, number>>, shardsPerNodeMax = 100) {
  // Node 1's view of the shards.
  const shardMap = new ShardMapCache(1);
  const groups = Object.keys(targetNodes).map(Number);
  for (const [i, group] of groups.entries()) {
    // The shards cover ['', '1'), ['1', '2') and so on. An empty bound means unbounded.
    const [start, end] = [i, i + 1].map((at) => (at === 0 || at === groups.length ? '' : `${at}`));
    const descriptor = { group, start: start ?? '', end: end ?? '', nodes: [1], learners: [], leader: 1, bytes: 0 };
    shardMap.merge({
      ...descriptor,
      term: 1,
      index: 1,
      confIndex: 1,
      hasSteppedDown: false,
      system: false,
    } satisfies ShardDescriptor);
  }
  const pins = Object.entries(targetNodes).map(([group, node]) => [`pin/${group}`, `[${node}]`] as const);
  const nodes = [1, 2, 3].map((id) => ({ id, machine: '', zone: '', remainsInCluster: true, isHealthy: true }));
  let commands: ControlMessage[] = [];
  const controller = new PlacementController({
    shardMap,
    // The cluster's metadata: one replica per shard, and the pins. The meta group (group 1) would store it.
    systemKeys: new MemorySystemKeys({ 'setting/replicas': '1', ...Object.fromEntries(pins) }),
    shardsPerNodeMax,
    metaGroupConf: () => initialConf([1, 2, 3]),
    isSharded: () => true,
    firstSplitKey: () => undefined,
    isLeader: () => true,
    term: () => 1,
    isDamaged: () => false,
    isStaying: () => true,
    nodes: () => nodes,
    sendCommand: (command) => commands.push(command),
    loadReportIntervalMs: 2_000,
    scheduleTick: () => undefined,
    logger: { info: () => undefined, warn: (what, fields) => assert.fail(`${what}: ${fields?.error}`) },
  });
  let now = 0;
  /**
   * Advances time by `ms`, and returns the groups that received a `place` command, which starts a move, during that
   * time.
   */
  const runFor = async (ms: number): Promise<number[]> => {
    commands = [];
    for (const end = now + ms; now < end; now += 1_000) {
      controller.tick(now);
      await new Promise(setImmediate);
    }
    return [...new Set(commands.filter(({ type }) => type === 'place').map(({ group }) => group))].sort();
  };
  /** Returns the list to which the code of the request's error, or 'acknowledged', is added. */
  const submit = (request: PlacementRequest): string[] => {
    const answers: string[] = [];
    controller.submit(
      request,
      () => true,
      (outcome) => answers.push('shards' in outcome ? 'acknowledged' : outcome.code),
    );
    return answers;
  };
  return { runFor, submit, commands: () => commands };
}

test('at most two shards move at a time, and a stuck move stops blocking others after ten minutes', async () => {
  const { runFor } = setUpController({ 2: 2, 3: 2, 4: 3 });
  assert.deepEqual(await runFor(9 * MINUTE_MS), [2, 3]);
  assert.deepEqual(await runFor(2 * MINUTE_MS), [2, 3, 4]);
});

test('a release ends a move that has not added a learner yet', async () => {
  const { runFor, submit, commands } = setUpController({ 2: 1 });
  const move = submit({ type: 'move', shard: 2, nodes: [2], force: true });
  assert.deepEqual(await runFor(3_000), [2]);
  const release = submit({ type: 'release', shard: 2, force: true });
  await runFor(3_000);
  assert.deepEqual([move, release], [['ERAFT_BAD_REQUEST'], ['acknowledged']]);
  await runFor(3_000);
  assert.deepEqual(commands(), []);
});

for (const [room, sent, refusals] of [
  [1, ['0a'], [[], ['ERAFT_BAD_REQUEST'], []]],
  [2, ['0a', '1a'], [[], [], []]],
] as const) {
  test(`of two splits, only those are sent for which the limit on shards has room: ${room}`, async () => {
    const { runFor, submit, commands } = setUpController({ 2: 1, 3: 1 }, 2 + room);
    // The third request repeats the first.
    const answers = ['0a', '1a', '0a'].map((key) => submit({ type: 'split', key: btoa(key), force: true }));
    await runFor(3_000);
    assert.deepEqual(answers, refusals);
    const keys = commands().flatMap((command) => (command.type === 'split' ? [command.key] : []));
    assert.deepEqual([...new Set(keys)], sent);
  });
}

// What a run must be able to bring about: each of these was once asked for and silently did not happen.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drawOptions, override } from './options.js';
import { runSeed } from './run-seed.js';
import { Simulation } from './simulation.js';

/** Runs a seed with these options and returns its log. */
async function logOf(seed: number, ...settings: readonly string[]): Promise<string> {
  const lines: string[] = [];
  const result = await runSeed(override(drawOptions(seed), ['placeEveryMs=0', ...settings]), {
    write: (line) => lines.push(line),
  });
  assert.equal(result.finding, null, `${result.finding}\n${result.details}\n${result.replay}`);
  return lines.join('\n');
}

test('more clients than sessions: some expire, and their clients are told', async () => {
  const log = await logOf(9, 'sessionsMax=3', 'clients=5', 'faults=crash,cut,client-reset', 'faultEveryMs=200');
  assert.ok(/ERAFT_SESSION_EXPIRED/.test(log));
});

test('whoever guesses the id of a session gets no place in it', async () => {
  const log = await logOf(3, 'replicas=1', 'faults=guess', 'faultEveryMs=50', 'safetyMs=5000');
  assert.ok((log.match(/a stranger writes into session/g) ?? []).length > 10);
});

test('a log that rots is repaired by the others, and an emptied disk takes no part any more', async () => {
  const settings = ['replicas=5', 'faults=bit-rot,emptied-disk', 'faultEveryMs=300', 'safetyMs=12000'];
  const log = await logOf(2, ...settings);
  assert.ok(/fault bit-rot.*the log is repaired/s.test(log));
  assert.ok(/fault emptied-disk.*takes no part/s.test(log));
});

test('what a rotten log is given back counts: everybody is sound again, and holds the same', async () => {
  const settings = [
    'replicas=3',
    'faults=bit-rot',
    'faultEveryMs=300',
    'safetyMs=12000',
    'healAll=true',
    'placeEveryMs=0',
  ];
  const simulation = new Simulation(override(drawOptions(2), settings));
  const { finding, faults } = await simulation.run();
  assert.equal(finding, null);
  assert.equal(simulation.atlas.sound.length, 3);
  assert.ok(faults > 1, 'one replica after the other');
});

test('an older copy of a folder is noticed, and given everything back', async () => {
  const settings = ['replicas=3', 'faults=old-folder', 'faultEveryMs=500', 'safetyMs=8000', 'anew=false'];
  const log = await logOf(1, ...settings);
  assert.ok(/is replaced by an older copy.*may have forgotten.*the log is repaired/s.test(log));
});

test('a disk is emptied while there are shards: another node takes its place, and only shards that it had alone are lost', async () => {
  const settings = ['replicas=5', 'faults=emptied-disk', 'faultEveryMs=300', 'safetyMs=10000', 'anew=false'];
  const logs = [13, 16].map((seed) => logOf(seed, ...settings, 'changeEveryMs=0', 'placeEveryMs=500'));
  const log = (await Promise.all(logs)).join('\n');
  assert.ok(/fault emptied-disk: the disk of \d+ is another one, and empty$/m.test(log));
  assert.ok(/fault emptied-disk: .*; shards [\d,]+ are lost/.test(log));
  assert.ok(/\{"what":"replace","id":\d+,"by":\d+\}: members/.test(log));
});

test('a cluster with shards is made anew, and its successor is split, too', async () => {
  const settings = ['replicas=3', 'faults=crash', 'safetyMs=5000', 'anew=true', 'changeEveryMs=0', 'placeEveryMs=500'];
  const log = await logOf(1, ...settings);
  const [before = '', after = ''] = log.split('the cluster is made anew');
  for (const part of [before, after]) assert.ok(/a replica of another group is here/.test(part));
  assert.ok(/ERAFT_WRONG_CLUSTER/.test(after));
});

test('shards split by themselves under faults, and alike in each run', async () => {
  const settings = ['replicas=3', 'faults=crash,cut', 'safetyMs=6000', 'anew=false', 'keys=10', 'valueBytes=100'];
  const run = () => logOf(1, ...settings, 'changeEveryMs=0', 'placeEveryMs=5000', 'splitSize=300', 'splitLoad=10');
  const log = await run();
  assert.ok(/a split has made a shard.*size/.test(log));
  assert.ok(log === (await run()));
});

test('a store that refuses writes, or a flush, ends its replica, which comes back', async () => {
  const settings = ['replicas=3', 'faults=store-write,store-flush', 'flushLogBytes=4096', 'faultEveryMs=300'];
  const log = await logOf(2, ...settings);
  assert.ok(/the store of group 1 cannot be written/.test(log));
  assert.ok(/the store cannot be flushed/.test(log));
});

test('a full disk is felt by a replica, and passes', async () => {
  const settings = ['replicas=1', 'faults=full-disk', 'faultEveryMs=500', 'safetyMs=13000', 'valueBytes=2000'];
  const more = [
    'segmentBytes=262144',
    'thinkMs=5',
    'reads=0.2',
    'clients=3',
    'lanes=2',
    'maxLogBytes=-1',
    'placeEveryMs=0',
  ];
  const simulation = new Simulation(override(drawOptions(4), [...settings, ...more]));
  const { watch } = simulation;
  const check = watch.check.bind(watch);
  let full = 0;
  watch.check = () => {
    if (simulation.replicas[0]?.host?.progress.diskFull === true) full++;
    check();
  };
  const { finding } = await simulation.run();
  assert.equal(finding, null);
  assert.ok(full > 0);
});

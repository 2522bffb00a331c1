// A nemesis test, in Jepsen's sense: kills or pauses random nodes while several clients read and write, then checks the
// history of their calls for linearizability.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { Prng } from '../../../ts/simulation/prng.js';
import { checkHistory, explain, HistoryRecorder } from '../../simulation/linearizability/index.js';
import { Workload } from '../../simulation/workload.js';
import { ProcessCluster } from '../../support/process-cluster.js';
import { SEED } from '../../support/seeds.js';
import { RecordedCallers } from './recorded-callers.js';

/** A soak run is a long version of the test suite. */
const ROUNDS = process.env.ERAFT_SOAK === '1' ? 200 : 6;

test(`when a random node is killed or paused ${ROUNDS} times, the history is linearizable; ERAFT_SEED=${SEED}`, async () => {
  const cluster = await ProcessCluster.start({ flags: ['--tuning', 'segmentBytes=21MiB'] });
  const historyLines: string[] = [];
  try {
    // Wait for the first election.
    await cluster.leader();
    const prng = new Prng(SEED, 'nemesis');
    const history = new HistoryRecorder((line) => void historyLines.push(line));
    const workload = new Workload({ keys: 3, readFraction: 0.4, valueBytes: 32 }, new Prng(SEED, 'workload'));
    const clients = await Promise.all([cluster.client(), cluster.client(), cluster.client()]);
    const callers = new RecordedCallers(clients, workload, history);
    for (let round = 0; round < ROUNDS; round++) {
      const id = prng.pick(cluster.ids);
      const shouldPause = prng.chance(0.5);
      // Each concurrent caller makes 40 calls. The fault begins after 60 calls in total have completed.
      const callsDuringFault = callers.run(40);
      await callers.waitForCompletions(60);
      if (shouldPause) cluster.signal(id, 'SIGSTOP');
      else await cluster.kill(id);
      await callsDuringFault;
      const callsDuringRecovery = callers.run(20);
      if (shouldPause) cluster.signal(id, 'SIGCONT');
      else await cluster.start(id);
      await callsDuringRecovery;
    }
    await callers.readAll();
    const verdict = checkHistory(history.operations());
    assert.ok(verdict.ok, explain(verdict));
  } catch (error) {
    const file = join(tmpdir(), `eraft-nemesis-${SEED}.ndjson`);
    writeFileSync(file, historyLines.join(''));
    process.stderr.write(`the history was saved to ${file}\n`);
    for (const id of cluster.ids) process.stderr.write(`--- node ${id}\n${cluster.log(id).slice(-4_000)}\n`);
    throw error;
  } finally {
    await cluster.stop();
  }
});

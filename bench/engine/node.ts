// One eraft node with a no-op state machine and default settings: fsync, sessions and snapshots are on. Its argument is
// a `Job` as JSON.

import { createHistogram } from 'node:perf_hooks';
import { toSample } from '../../ts/cli/bench/recorder.js';
import { ReplicatedStateMachine, type StateMachine } from '../../ts/index.js';
import type { Job, JobResult } from './job.js';

const stateMachine: StateMachine = {
  apply: (commands) => commands.map(() => 0),
  query: () => 0,
  snapshot: () => [],
  restore: async () => undefined,
};

async function measure(
  node: ReplicatedStateMachine,
  { inFlight, bytes, warmupSeconds, seconds, sampleEvery }: Job,
): Promise<JobResult> {
  const [startMs, start] = [Date.now() + warmupSeconds * 1_000, performance.now() + warmupSeconds * 1_000];
  const latencies = createHistogram();
  const command = Buffer.alloc(bytes);
  let sent = 0;
  let finished = false;
  const runCaller = async (): Promise<void> => {
    while (!finished) {
      command.writeDoubleLE(Math.random());
      const sentAt = sent++ % sampleEvery === 0 ? performance.now() : 0;
      await node.propose(command);
      if (sentAt === 0) continue;
      const now = performance.now();
      if (now > start + seconds * 1_000) finished = true;
      else if (now > start) latencies.record(toSample((now - sentAt) * 1e6));
    }
  };
  await Promise.all(Array.from({ length: inFlight }, runCaller));
  const [p50Ms, p99Ms] = [latencies.percentile(50) / 1e6, latencies.percentile(99) / 1e6];
  return { count: latencies.count * sampleEvery, p50Ms, p99Ms, startMs, endMs: startMs + seconds * 1_000 };
}

const job = JSON.parse(process.argv[2] ?? '') as Job;
const node = await ReplicatedStateMachine.open({
  dir: job.dir,
  id: job.id,
  peers: job.peers,
  stateMachine,
  timeoutMs: 60_000,
});
if (job.id === 1) {
  await node.ready();
  await node.cluster.lead(1);
  process.stdout.write(`${JSON.stringify(await measure(node, job))}\n`);
}

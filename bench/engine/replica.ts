// One eraft node with a no-op state machine and default settings: fsync, sessions and snapshots are on. Its argument is
// a `Job` as JSON.
import { ReplicatedStateMachine, type StateMachine } from '../../ts/index.js';
import { Latencies } from '../embedded/latencies.js';
import type { Done, Job } from './job.js';

const stateMachine: StateMachine = {
  apply: (commands) => commands.map(() => 0),
  query: () => 0,
  snapshot: () => [],
  restore: async () => undefined,
};

async function measure(replica: ReplicatedStateMachine, { inFlight, bytes, warmSeconds, seconds, timedEach }: Job): Promise<Done> {
  const [startMs, start] = [Date.now() + warmSeconds * 1_000, performance.now() + warmSeconds * 1_000];
  const latencies = new Latencies();
  const command = Buffer.alloc(bytes);
  let sent = 0;
  let isOver = false;
  const call = async (): Promise<void> => {
    while (!isOver) {
      command.writeDoubleLE(Math.random());
      const since = sent++ % timedEach === 0 ? performance.now() : 0;
      await replica.propose(command);
      if (since === 0) continue;
      const now = performance.now();
      if (now > start + seconds * 1_000) isOver = true;
      else if (now > start) latencies.record(now - since);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, call));
  const [p50Ms, p99Ms] = [latencies.percentileMs(0.5), latencies.percentileMs(0.99)];
  return { count: latencies.total * timedEach, p50Ms, p99Ms, startMs, endMs: startMs + seconds * 1_000 };
}

const job = JSON.parse(process.argv[2] ?? '') as Job;
const replica = await ReplicatedStateMachine.open({ dir: job.dir, id: job.id, peers: job.peers, stateMachine, timeoutMs: 60_000 });
if (job.id === 1) {
  await replica.ready();
  await replica.cluster.lead(1);
  process.stdout.write(`${JSON.stringify(await measure(replica, job))}\n`);
}

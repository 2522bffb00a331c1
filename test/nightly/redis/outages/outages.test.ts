// Runs job queues and plain Redis clients through a table of outages, all at the same time, with the settings of
// docs/how-to/develop/redis-clients.md and job-queues.md.
//
// Each library has a process that produces and consumes numbered jobs. It prints `added N` once a job is acknowledged,
// `done N` when it has received one, and `refused …` for an error reply. It finds the nodes in REDIS_PORTS.
//
// Needs: Linux, eraft-python, sidekiq
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { connect } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { type TestContext, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { eventually } from '../../../support/eventually.js';
import { freePort } from '../../../support/ports.js';
import { EXECUTABLE, ProcessCluster } from '../../../support/process-cluster.js';
import { HOST } from '../../../support/redis.js';
import { ROOT } from '../../../support/sources.js';

const SOURCES = join(ROOT, 'test/nightly/redis/outages');
const javascript = (name: string) => [process.execPath, join(import.meta.dirname, 'clients.js'), name];
const python = (name: string) => ['eraft-python', join(SOURCES, 'clients.py'), name];

/** `losesInFlight` marks the libraries that do not recover a job whose connection closed during its pop. */
const LIBRARIES = [
  { name: 'BullMQ', command: javascript('bullmq'), losesInFlight: false },
  { name: 'Bull', command: javascript('bull'), losesInFlight: false },
  { name: 'Celery', command: python('celery'), losesInFlight: true },
  { name: 'RQ', command: python('rq'), losesInFlight: true },
  { name: 'Sidekiq', command: ['sidekiq', '-c', '1', '-r', join(SOURCES, 'clients.rb')], losesInFlight: true },
  { name: 'ioredis', command: javascript('ioredis'), losesInFlight: true },
  { name: 'node-redis', command: javascript('nodeRedis'), losesInFlight: true },
  { name: 'redis-py', command: python('plain'), losesInFlight: true },
  { name: 'redis-rb', command: ['ruby', join(SOURCES, 'clients.rb')], losesInFlight: true },
];

interface Outage {
  readonly name: string;
  /**
   * Whether connections stay open, are closed gracefully by the node, or may break. Only one that breaks can lose the
   * element of its pop.
   */
  readonly connections: 'stay' | 'drain' | 'break';
  begin(cluster: ProcessCluster, leader: number): unknown;
  /** Called once jobs complete again. */
  end?(cluster: ProcessCluster, leader: number): unknown;
}

async function pauseFollowers(cluster: ProcessCluster, leader: number, ms: number): Promise<void> {
  const followers = cluster.ids.filter((id) => id !== leader);
  for (const id of followers) cluster.signal(id, 'SIGSTOP');
  await delay(ms);
  for (const id of followers) cluster.signal(id, 'SIGCONT');
}

async function restartAll(cluster: ProcessCluster): Promise<void> {
  for (const id of cluster.ids) {
    await cluster.restartWithVersion(id, EXECUTABLE);
    await eventually(async () => assert.ok((await fetch(`http://${cluster.endpoints[id - 1]}/ready`)).ok));
  }
}

async function transfer(cluster: ProcessCluster, leader: number): Promise<void> {
  await using client = await cluster.client(cluster.endpoints, { timeoutMs: 60_000 });
  await client.cluster.lead((leader % 3) + 1);
}

const OUTAGES: Outage[] = [
  {
    name: 'the leader is isolated',
    connections: 'break',
    begin: (cluster, id) => cluster.isolate(id),
    end: (cluster) => cluster.heal(),
  },
  {
    name: 'the leader is killed',
    connections: 'break',
    begin: (cluster, id) => cluster.kill(id),
    end: (cluster, id) => cluster.start(id),
  },
  {
    name: 'the quorum pauses for 8 s',
    connections: 'stay',
    begin: (cluster, id) => pauseFollowers(cluster, id, 8_000),
  },
  { name: 'the leadership is transferred', connections: 'stay', begin: transfer },
  { name: 'all nodes restart in turn', connections: 'drain', begin: restartAll },
  {
    name: 'the quorum pauses for 30 s',
    connections: 'break',
    begin: (cluster, id) => pauseFollowers(cluster, id, 30_000),
  },
];

class LibraryProcess {
  readonly library: (typeof LIBRARIES)[number];
  readonly child: ChildProcess;
  /** The acknowledged jobs that no earlier check has covered. */
  readonly #added: number[] = [];
  readonly #done = new Set<number>();
  readonly #refusals: string[] = [];
  #log = '';

  constructor(library: (typeof LIBRARIES)[number], ports: readonly number[]) {
    const [program = '', ...args] = library.command;
    const child = spawn(program, args, { env: { ...process.env, REDIS_PORTS: ports.join() } });
    this.library = library;
    this.child = child;
    for (const input of [child.stdout, child.stderr])
      createInterface({ input }).on('line', (line) => this.#onLine(line));
  }

  #onLine(line: string): void {
    const [event, job] = line.split(' ');
    if (event === 'added') this.#added.push(Number(job));
    else if (event === 'done') this.#done.add(Number(job));
    else if (event === 'refused') this.#refusals.push(line);
    else this.#log = `${this.#log}\n${line}`.slice(-3_000);
  }

  /** Waits until a job is done that was sent after this call. */
  async progress(): Promise<void> {
    // Skips two jobs that may be older: one whose `added` line has not been read yet, and one that is in flight.
    const first = this.#added.length + 2;
    const hasProgressed = (): boolean => this.#added.slice(first).some((job) => this.#done.has(job));
    await eventually(() => assert.ok(hasProgressed(), `${this.library.name} completes no jobs${this.#log}`));
  }

  async check({ connections }: Outage): Promise<void> {
    const added = this.#added.splice(0);
    const lossesMax = Number(connections === 'break' && this.library.losesInFlight);
    await eventually(() => {
      const lost = added.filter((job) => !this.#done.has(job));
      assert.ok(lost.length <= lossesMax, `jobs ${lost} are lost${this.#log}`);
    });
    assert.deepEqual([this.child.exitCode, this.#refusals.splice(0)], [null, []], this.#log);
  }
}

async function runOutage(t: TestContext, outage: Outage, cluster: ProcessCluster, processes: LibraryProcess[]) {
  const leader = await cluster.leader();
  const startedAt = performance.now();
  await outage.begin(cluster, leader);
  const results = processes.map((each) =>
    t.test(each.library.name, async (libraryTest) => {
      await each.progress();
      libraryTest.diagnostic(
        `new jobs complete ${Math.round(performance.now() - startedAt)} ms after the outage began`,
      );
      await each.check(outage);
    }),
  );
  await Promise.all(results);
  await outage.end?.(cluster, leader);
}

test('Redis libraries keep their jobs and their workers through outages', async (t) => {
  const ports = [await freePort(), await freePort(), await freePort()];
  const flagsOf = (id: number) => ['--redis-listen', `${HOST}:${ports[id - 1]}`, '--poll-micros', '0'];
  const cluster = await ProcessCluster.start({ partitionable: true, flagsOf });
  await cluster.leader();
  const processes = LIBRARIES.map((library) => new LibraryProcess(library, ports));
  t.after(async () => {
    for (const { child } of processes) child.kill('SIGKILL');
    await cluster.stop();
  });
  await Promise.all(processes.map((each) => each.progress()));
  for (const outage of OUTAGES)
    await t.test(outage.name, { concurrency: true }, async (outageTest) => {
      for (const endpoint of cluster.endpoints)
        await eventually(async () => assert.ok((await fetch(`http://${endpoint}/ready`)).ok));
      const idle = ports.map((port) =>
        connect(port, HOST)
          .on('error', () => undefined)
          .resume()
          .unref(),
      );
      await runOutage(outageTest, outage, cluster, processes);
      if (outage.connections === 'stay') assert.ok(idle.every(({ closed }) => !closed));
    });
});

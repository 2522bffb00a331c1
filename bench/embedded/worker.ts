// The child process for one measurement: opens a store, fills it, runs the load, and prints the metrics as JSON.
import { mkdirSync } from 'node:fs';
import { PerformanceObserver } from 'node:perf_hooks';
import { setTimeout as delay } from 'node:timers/promises';
import { cpuMicrosOf, waitUntilIdle } from '../lib/processes.js';
import { openEraft, openEraftCluster } from './eraft-stores.js';
import { EmbeddedLoad, type Workload } from './load.js';
import { openClassicLevel, openLmdb, openRocksdb } from './other-stores.js';
import type { MeasuredStore, SystemName } from './store.js';

export interface Task {
  readonly system: SystemName;
  readonly workload: Workload;
  readonly valueBytes: number;
  readonly inFlight: number;
  readonly keys: number;
  readonly warmupSeconds: number;
  readonly seconds: number;
  /** An empty directory for the store's data. */
  readonly dir: string;
  /** The directory in which the other stores' packages are installed. */
  readonly packagesDir: string;
}

export interface EmbeddedMetrics {
  readonly opsPerSecond: number;
  readonly p50Micros: number;
  readonly p99Micros: number;
  /** User and system CPU time per operation, summed over all threads and all nodes. */
  readonly cpuMicrosPerOp: number;
  /** The percentage of the time that the callers' JavaScript thread spent in garbage collection. */
  readonly gcPercent: number;
  readonly [name: string]: number;
}

function openStore({ system, packagesDir, dir }: Task): Promise<MeasuredStore> {
  switch (system) {
    case 'eraft':
      return openEraft(dir);
    case 'eraft-polling':
      return openEraft(dir, { pollMicros: 1_000 });
    case 'eraft-3':
      return openEraftCluster(dir);
    case 'lmdb':
      return openLmdb(packagesDir, dir);
    case 'classic-level':
      return openClassicLevel(packagesDir, dir);
    case 'rocksdb':
      return openRocksdb(packagesDir, dir);
  }
}

async function measure(store: MeasuredStore, load: EmbeddedLoad, task: Task): Promise<EmbeddedMetrics> {
  let gcMs = 0;
  const observer = new PerformanceObserver((list) => {
    for (const { duration } of list.getEntries()) gcMs += duration;
  });
  observer.observe({ entryTypes: ['gc'] });
  const cpuBefore = process.cpuUsage();
  const peerCpuBefore = cpuMicrosOf(store.pids);
  const started = performance.now();
  await load.run(task.inFlight, task.seconds);
  const elapsedMs = performance.now() - started;
  const cpu = process.cpuUsage(cpuBefore);
  const cpuMicros = cpu.user + cpu.system + cpuMicrosOf(store.pids) - peerCpuBefore;
  await delay(0); // Let the observer receive the pending GC entries.
  observer.disconnect();
  const { latencies } = load;
  return {
    opsPerSecond: (latencies.count * 1_000) / elapsedMs,
    p50Micros: latencies.percentile(50) / 1_000,
    p99Micros: latencies.percentile(99) / 1_000,
    cpuMicrosPerOp: cpuMicros / latencies.count,
    gcPercent: (gcMs * 100) / elapsedMs,
  };
}

async function main(task: Task): Promise<void> {
  mkdirSync(task.dir, { recursive: true });
  const store = await openStore(task);
  const load = new EmbeddedLoad(store, task.workload, task.keys, task.valueBytes);
  await load.fill();
  // Wait for the flushes and compactions that the fill caused, so that they are not measured.
  await waitUntilIdle([process.pid, ...store.pids], { windowMs: 300, timeoutMs: 5_000 });
  await load.run(task.inFlight, task.warmupSeconds);
  const metrics = await measure(store, load, task);
  await store.close();
  process.stdout.write(`${JSON.stringify(metrics)}\n`);
}

await main(JSON.parse(process.argv[2] ?? '') as Task);

// Tests the `bench:scale` benchmark, which limits the CPU time of each node with a Linux control group (cgroup).
import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { findCpuCgroup } from '../../bench/scale/cpu-quota.js';
import { main } from '../../bench/scale/main.js';
import type { ScaleRow } from '../../bench/scale/scale-out.js';
import { capacityOf } from '../../bench/scale/table.js';

const MOUNTS = `39 36 0:35 / /cg/cpuset rw - cgroup cgroup rw,cpuset
37 36 0:33 /container /cg/cpu rw shared:9 - cgroup cgroup rw,cpu,cpuacct
46 36 0:42 / /cg/unified rw - cgroup2 cgroup2 rw`;

test("a process's cgroup is found in the hierarchy that has the cpu controller", () => {
  assert.deepEqual(findCpuCgroup('3:cpuset:/\n2:cpu,cpuacct:/container/job\n0::/', MOUNTS), {
    version: 1,
    dir: '/cg/cpu/job',
  });
  assert.deepEqual(findCpuCgroup('3:cpuset:/\n0::/job', MOUNTS), { version: 2, dir: '/cg/unified/job' });
  assert.equal(findCpuCgroup('2:cpu,cpuacct:/elsewhere', MOUNTS), undefined);
  assert.equal(findCpuCgroup('0::/job', ''), undefined);
});

test("clusters are compared by throughput, or without quotas by the busiest node's CPU time", () => {
  const row = {
    nodes: 3,
    opsPerSecond: 1_000,
    busiestMicrosPerOp: 100,
    busiestCores: 0.1,
    generatorCores: 0,
    shardsLed: [],
  };
  assert.equal(capacityOf({ ...row, quotaCores: 0.1 }), 1_000);
  assert.equal(capacityOf({ ...row, quotaCores: undefined }), 10_000);
});

function listChildCgroups(): string[] {
  const own = findCpuCgroup(readFileSync('/proc/self/cgroup', 'utf8'), readFileSync('/proc/self/mountinfo', 'utf8'));
  return own === undefined ? [] : readdirSync(own.dir).filter((name) => name.startsWith('eraft-bench-'));
}

test("a short run reports the busiest node's CPU time, and leaves no cgroup behind", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'eraft-scale-'));
  t.after(() => rmSync(dir, { recursive: true }));
  const file = join(dir, 'results.json');
  const cgroupsBefore = listChildCgroups();
  const args = '--only 6 --shards 2 --callers 16 --warmup-ops 100 --settle-seconds 0 --rounds 1 --seconds 2';
  assert.equal(await main([...args.split(' '), '--json', file]), 0);
  const [row] = (JSON.parse(readFileSync(file, 'utf8')) as { rows: ScaleRow[] }).rows;
  assert.equal(row?.nodes, 6);
  assert.ok(row.busiestMicrosPerOp > 0);
  assert.deepEqual(listChildCgroups(), cgroupsBefore);
});

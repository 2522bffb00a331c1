import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type CpuCounters, readCoreTimes, readQuota, utilizationBetween } from '../../../ts/base/cpu-monitor.js';

const files = (texts: Readonly<Record<string, string>>) => (path: string) => texts[path];

test('utilization is that of the scarcest resource, without busy polling', () => {
  const noPolling = { loopPolledMs: 0, walPolledMs: 0 };
  const zero = { elapsedMs: 0, loopActiveMs: 0, processMs: 0, ...noPolling, cores: { busyMs: 0, totalMs: 0 } };
  const second = { ...zero, elapsedMs: 1_000, loopActiveMs: 300, processMs: 400, quota: undefined };
  const utilization = (changes: Partial<CpuCounters>): number =>
    utilizationBetween({ ...zero, quota: { cores: 1, exhaustedMs: 0 } }, { ...second, ...changes });
  assert.equal(utilization({}), 0.3);
  assert.equal(utilization({ loopPolledMs: 200 }), 0.1);
  assert.equal(utilization({ walPolledMs: 200 }), 0.3);
  assert.equal(utilization({ loopPolledMs: 200, walPolledMs: 800, cores: { busyMs: 1_800, totalMs: 2_000 } }), 0.4);
  assert.equal(utilization({ cores: { busyMs: 1_800, totalMs: 2_000 } }), 0.9);
  assert.equal(utilization({ quota: { cores: 0.5, exhaustedMs: 0 } }), 0.8);
  assert.equal(utilization({ quota: { cores: 2, exhaustedMs: 1_000 } }), 1, 'other processes use up the quota');
});

test('only the cores on which the process may run are counted', () => {
  const stat = ['cpu ', 'cpu0', 'cpu1', 'cpu2', 'cpu3'].map((name) => `${name} 1 0 2 4 3 0 0 0 1 0\n`).join('');
  const read = files({ '/proc/self/status': 'Cpus_allowed_list:\t0,2-3\n', '/proc/stat': stat });
  assert.deepEqual(readCoreTimes(read), { busyMs: 90, totalMs: 300 });
});

test('the quota of the nearest cgroup is found in both cgroup versions', () => {
  const v1 = files({
    '/proc/self/cgroup': '3:cpuset:/\n2:cpu,cpuacct:/a\n0::/\n',
    '/sys/fs/cgroup/cpu/a/cpu.cfs_quota_us': '50000\n',
    '/sys/fs/cgroup/cpu/a/cpu.cfs_period_us': '100000\n',
    '/sys/fs/cgroup/cpu/a/cpu.stat': 'nr_periods 9\nnr_throttled 3\n',
  });
  const v2 = files({
    '/proc/self/cgroup': '0::/a/b\n',
    '/sys/fs/cgroup/a/b/cpu.max': 'max 100000\n',
    '/sys/fs/cgroup/a/cpu.max': '50000 100000\n',
    '/sys/fs/cgroup/a/cpu.stat': 'nr_throttled 3\n',
  });
  for (const read of [v1, v2]) assert.deepEqual(readQuota(read), { cores: 0.5, exhaustedMs: 300 });
  assert.equal(readQuota(files({})), undefined);
});

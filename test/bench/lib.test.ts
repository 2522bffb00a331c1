// Tests the benchmarks' shared code (bench/lib), as far as that is possible without a server.
import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { benchCommand, runBench, selectNames } from '../../bench/lib/command.js';
import { cachedBuild } from '../../bench/lib/competitors.js';
import { UsageError } from '../../bench/lib/errors.js';
import { fileSystemFromMountInfo } from '../../bench/lib/machine.js';
import { CpuMeter, cpuMicrosOf, privateBytesOf, rssBytesOf } from '../../bench/lib/processes.js';
import { formatNumber, formatRatio, ratio, renderTable } from '../../bench/lib/report.js';
import { measureInterleaved, median, medianPerMetric } from '../../bench/lib/rounds.js';
import { Workspace } from '../../bench/lib/workspace.js';

test('the median is the middle value, or the mean of the two middle values', () => {
  assert.equal(median([9, 1, 5]), 5);
  assert.equal(median([4, 1, 2, 3]), 2.5);
  assert.equal(median([7]), 7);
  assert.throws(() => median([]), RangeError);
});

test('each metric gets its own median, and a missing metric stays undefined', () => {
  const rounds = [
    { perSecond: 10, p99Ms: 3, cpu: undefined },
    { perSecond: 30, p99Ms: 1, cpu: undefined },
    { perSecond: 20, p99Ms: 2, cpu: undefined },
  ];
  assert.deepEqual(medianPerMetric(rounds), { perSecond: 20, p99Ms: 2, cpu: undefined });
});

test('systems are measured alternately, and each round starts with a different system', async () => {
  const order: string[] = [];
  const system = (name: string, results: number[]) => ({
    name,
    measure: async () => {
      order.push(name);
      return { perSecond: results.shift() ?? 0 };
    },
  });
  // Each element is `<system><round>:<perSecond>`.
  const reported: string[] = [];
  const measured = await measureInterleaved(
    [system('a', [1, 5, 3]), system('b', [2, 2, 8])],
    /* rounds */ 3,
    (name, round, results) => reported.push(`${name}${round}:${results.perSecond}`),
  );
  assert.deepEqual(order, ['a', 'b', 'b', 'a', 'a', 'b']);
  assert.deepEqual(reported, ['a1:1', 'b1:2', 'b2:2', 'a2:5', 'a3:3', 'b3:8']);
  assert.equal(measured.a?.median.perSecond, 3);
  assert.deepEqual(measured.b?.rounds, [{ perSecond: 2 }, { perSecond: 2 }, { perSecond: 8 }]);
});

test('the file system of a directory is that of the longest matching mount point, and the later mount wins a tie', () => {
  // Lines of /proc/self/mountinfo. The fifth field is the mount point, and the file system type follows the dash.
  const mounts = [
    '22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw',
    '30 22 0:28 / /tmp rw,nosuid - tmpfs tmpfs rw',
    '31 22 0:29 / /tmp/disk rw - ext4 /dev/vdb rw',
    '32 22 0:30 / /tmp/disk rw - xfs /dev/vdc rw',
  ].join('\n');
  assert.equal(fileSystemFromMountInfo(mounts, '/home/me'), 'ext4');
  assert.equal(fileSystemFromMountInfo(mounts, '/tmp'), 'tmpfs');
  assert.equal(fileSystemFromMountInfo(mounts, '/tmpfile'), 'ext4');
  assert.equal(fileSystemFromMountInfo(mounts, '/tmp/disk/a'), 'xfs');
});

test('the CPU meter reports the CPU time of any interval within the measurement', (t) => {
  t.mock.timers.enable({ apis: ['Date', 'setInterval'], now: 1_000_000 });
  let micros = 0;
  const meter = new CpuMeter(() => micros);
  t.mock.timers.tick(20);
  micros = 10_000;
  meter.stop();
  assert.equal(meter.microsBetween(999_000, 1_001_000), 10_000);
  // The meter interpolates between samples, so half of the 20 ms gets half of the CPU time.
  assert.equal(meter.microsBetween(1_000_000, 1_000_010), 5_000);
});

test('the CPU meter throws if a process exited during the measurement', () => {
  const meter = new CpuMeter(() => {
    throw new Error('gone');
  });
  meter.stop();
  assert.throws(() => meter.microsBetween(0, 1), /gone/);
});

test('the CPU time and memory of the current process can be read', () => {
  assert.ok(cpuMicrosOf([process.pid]) > 0);
  assert.ok(rssBytesOf(process.pid) > 10_000_000);
  assert.ok(privateBytesOf(process.pid) > 1_000_000);
  assert.ok(privateBytesOf(process.pid) < rssBytesOf(process.pid));
});

test('tables align numbers to the right and text to the left', () => {
  const text = renderTable(
    ['work', 'in flight', 'ops/s'],
    [
      ['put', '1', '2,400'],
      ['get-stale', '1000', '-'],
    ],
  );
  assert.equal(
    text,
    'work       in flight  ops/s\n---------  ---------  -----\nput                1  2,400\nget-stale       1000      -\n',
  );
});

test('numbers are formatted with about three significant digits, and missing ones as a dash', () => {
  assert.deepEqual([14_900.4, 63.94, 7.123, 0.3456, 0, undefined].map(formatNumber), [
    '14,900',
    '63.9',
    '7.12',
    '0.346',
    '0',
    '-',
  ]);
  assert.equal(formatRatio(ratio(120_000, 15_000)), '8.00×');
  assert.equal(ratio(1, 0), undefined);
});

test('--only keeps the default order and rejects unknown names', () => {
  assert.deepEqual(selectNames(['put', 'get', 'scan'], ['get', 'put']), ['put', 'get']);
  assert.deepEqual(selectNames(['put', 'get'], undefined), ['put', 'get']);
  assert.throws(() => selectNames(['put', 'get'], ['putt']), UsageError);
  assert.throws(() => selectNames(['put', 'get'], []), UsageError);
});

test('invalid options exit with code 2 without running the benchmark', async () => {
  const invalid = [['--rounds', '0'], ['--seconds', 'x'], ['--nope'], ['stray'], ['--json', '/no/such/dir/x.json']];
  for (const argv of invalid) {
    const command = benchCommand('test', 'a test', /* caseNames */ ['put'], { rounds: 3, seconds: 5 });
    command.configureOutput({ writeErr: () => undefined });
    assert.equal(
      await runBench(command, argv, () => assert.fail('the benchmark ran despite invalid options')),
      2,
      argv.join(' '),
    );
  }
});

test('a cached artifact is built only once, and a failed build leaves no partial files', async () => {
  const cacheDir = mkdtempSync(join(tmpdir(), 'eraft-bench-'));
  const originalCache = process.env.ERAFT_CACHE;
  process.env.ERAFT_CACHE = cacheDir;
  try {
    const failing = cachedBuild('thing', /* fingerprint */ '1', async (targetDir) => {
      writeFileSync(join(targetDir, 'half'), '');
      throw new Error('no network');
    });
    await assert.rejects(failing, /no network/);
    let buildCount = 0;
    const build = async (targetDir: string): Promise<void> => {
      buildCount += 1;
      writeFileSync(join(targetDir, 'whole'), '');
    };
    const first = await cachedBuild('thing', '1', build);
    assert.equal(await cachedBuild('thing', '1', build), first);
    assert.ok(existsSync(join(first, 'whole')) && !existsSync(join(first, 'half')));
    assert.equal(buildCount, 1);
  } finally {
    if (originalCache === undefined) delete process.env.ERAFT_CACHE;
    else process.env.ERAFT_CACHE = originalCache;
    rmSync(cacheDir, { recursive: true });
  }
});

test('closing a workspace stops its child processes and deletes its directory', async () => {
  const parent = mkdtempSync(join(homedir(), '.eraft-bench-test-'));
  try {
    const workspace = new Workspace('test', parent);
    const sleeper = workspace.start('sleep', ['60']);
    const { stdout, cpuMicros } = await workspace.run(process.execPath, ['-e', 'console.log(1)']);
    assert.equal(stdout, '1\n');
    assert.ok(cpuMicros > 0);
    await assert.rejects(
      workspace.run(process.execPath, ['-e', 'console.error("why"); process.exit(3)']),
      /exit 3.*why/s,
    );
    assert.ok(sleeper.running && existsSync(workspace.dir));
    await workspace.close();
    assert.ok(!sleeper.running && !existsSync(workspace.dir));
  } finally {
    rmSync(parent, { recursive: true });
  }
});

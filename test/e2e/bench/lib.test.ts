// Tests the processes, caches and limits that scenarios build on (bench/lib).
//
// Needs: Linux, flock, git
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { buildOf, cliOf } from '../../../bench/lib/builds.js';
import { cachedBuild } from '../../../bench/lib/cache.js';
import { findCgroup, limitProcesses } from '../../../bench/lib/cgroup.js';
import { BenchError, UsageError } from '../../../bench/lib/errors.js';
import { fileSystemFromMountInfo } from '../../../bench/lib/machine.js';
import { trackThreads } from '../../../bench/lib/usage.js';
import { shareUws, uwsVersion } from '../../../bench/lib/uws.js';
import { startWorker } from '../../../bench/lib/worker.js';
import { Workspace } from '../../../bench/lib/workspace.js';
import { canSetLimits } from './limits.js';
import { createWorkerMethods } from './worker-methods.js';

const WORKER_METHODS = new URL('worker-methods.js', import.meta.url).href;

/** Returns a workspace that also holds the cache directory until the test ends. */
function withEmptyCache(t: TestContext): Workspace {
  const workspace = Workspace.create('test');
  const { env } = process;
  process.env = { ...env, ERAFT_CACHE: workspace.child().dir };
  t.after(() => {
    process.env = env;
    return workspace[Symbol.asyncDispose]();
  });
  return workspace;
}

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

test('a cached artifact is built only once, and a failed build leaves no partial files', async (t) => {
  withEmptyCache(t);
  const failing = cachedBuild('thing', /* fingerprint */ '1', async (targetDir) => {
    writeFileSync(join(targetDir, 'half'), '');
    throw new Error('no network');
  });
  await assert.rejects(failing, /no network/);
  const build = t.mock.fn(async (targetDir: string) => writeFileSync(join(targetDir, 'whole'), ''));
  const first = await cachedBuild('thing', '1', build);
  assert.equal(await cachedBuild('thing', '1', build), first);
  assert.ok(existsSync(join(first, 'whole')) && !existsSync(join(first, 'half')));
  assert.equal(build.mock.callCount(), 1);
});

/** Copies `version` into every kind of output, and appends it to the file that BUILD_LOG names. */
const BUILD_SCRIPT = `
  import fs from 'node:fs';
  const version = fs.readFileSync('version', 'utf8');
  fs.appendFileSync(process.env.BUILD_LOG, version);
  for (const dir of ['build/ts/cli', 'native', 'node_modules']) fs.mkdirSync(dir, { recursive: true });
  for (const file of ['build/ts/cli/main.js', 'native/addon.node', 'package.json']) fs.writeFileSync(file, version);`;

test('each commit is built once by its own script, and a later build does not change it', async (t) => {
  const workspace = withEmptyCache(t);
  const repository = workspace.child().dir;
  const identity = ['-c', 'user.name=test', '-c', 'user.email=test@example.com'];
  const git = (...args: string[]) => execFileSync('git', [...identity, ...args], { cwd: repository, stdio: 'pipe' });
  git('init');
  mkdirSync(join(repository, 'scripts'));
  writeFileSync(join(repository, 'scripts/build.mjs'), BUILD_SCRIPT);
  for (const version of ['a', 'b']) {
    writeFileSync(join(repository, 'version'), version);
    git('add', '.');
    git('commit', '-m', version);
  }
  process.env.BUILD_LOG = join(workspace.dir, 'log');
  const build = (revision: string) => buildOf(revision, workspace, () => undefined, repository);
  const builds = [await build('HEAD~1'), await build('HEAD'), await build('HEAD^')];
  const contents = builds.map((each) =>
    [cliOf(each), join(each.root, 'native/addon.node')].map((file) => readFileSync(file, 'utf8')).join(''),
  );
  assert.deepEqual(contents, ['aa', 'bb', 'aa']);
  assert.equal(readFileSync(process.env.BUILD_LOG, 'utf8'), 'ab');
  for (const revision of ['no-such-branch', '--all', repository]) await assert.rejects(build(revision), UsageError);
});

test('all builds load the uWebSockets.js that one of them has installed, and its real name is reported', (t) => {
  const workspace = withEmptyCache(t);
  const older = { name: 'older', root: workspace.child().dir };
  const newer = { name: 'newer', root: workspace.child().dir };
  const installed = join(older.root, 'node_modules/uWebSockets.js');
  mkdirSync(installed, { recursive: true });
  writeFileSync(join(installed, 'uws.js'), '');
  writeFileSync(join(installed, 'package.json'), '{ "name": "copy", "version": "1.2.3" }');
  process.env.ERAFT_UWS_MODULE = '/chosen/uws.js';
  shareUws([newer], () => undefined);
  assert.equal(process.env.ERAFT_UWS_MODULE, '/chosen/uws.js');
  shareUws([newer, older], () => undefined);
  assert.deepEqual(uwsVersion(), { copy: '1.2.3' });
});

test('running a command returns its output, or rejects with its exit code and error output', async () => {
  await using workspace = Workspace.create('test');
  assert.equal(await workspace.run(process.execPath, ['-e', 'console.log(1)']), '1\n');
  await assert.rejects(
    workspace.run(process.execPath, ['-e', 'console.error("why"); process.exit(3)']),
    /exit 3.*why/s,
  );
});

test('closing a workspace ends its processes and deletes its directory, and leaves its parent alone', async () => {
  await using parent = Workspace.create('test');
  const workspace = parent.child();
  const [outer, inner] = [parent.start('sleep', ['60']), workspace.child().start('sleep', ['60'])];
  await workspace[Symbol.asyncDispose]();
  assert.deepEqual([inner.running, existsSync(workspace.dir)], [false, false]);
  assert.deepEqual([outer.running, existsSync(parent.dir)], [true, true]);
});

test("a worker's calls return its results, and reject if it throws or exits", async () => {
  await using workspace = Workspace.create('test');
  const worker = await startWorker(workspace, WORKER_METHODS, createWorkerMethods, 10);
  assert.deepEqual(await Promise.all([worker.add(1), worker.add(Infinity)]), [11, Infinity]);
  await assert.rejects(worker.fail(), BenchError);
  await assert.rejects(worker.exit(), BenchError);
  await assert.rejects(worker.add(1), BenchError);
});

test('CPU time is attributed to the thread that used it, even if that thread has exited', async () => {
  await using workspace = Workspace.create('test');
  const worker = await startWorker(workspace, WORKER_METHODS, createWorkerMethods, 0);
  const read = trackThreads({ role: [worker.pid] });
  await worker.useCpu(200_000);
  await worker.useCpuInThread(200_000);
  const micros = read();
  for (const kind of ['main', 'exited']) assert.ok((micros[`role: ${kind}`] ?? 0) > 100_000, JSON.stringify(micros));
});

const MOUNTS = `39 36 0:35 / /cg/cpuset rw - cgroup cgroup rw,cpuset
37 36 0:33 /container /cg/cpu rw shared:9 - cgroup cgroup rw,cpu,cpuacct
46 36 0:42 / /cg/unified rw - cgroup2 cgroup2 rw`;

test("a process's cgroup is found in the hierarchy that has the cpu controller", () => {
  assert.deepEqual(findCgroup('cpu', '3:cpuset:/\n2:cpu,cpuacct:/container/job\n0::/', MOUNTS), {
    version: 1,
    dir: '/cg/cpu/job',
  });
  assert.deepEqual(findCgroup('cpu', '3:cpuset:/\n0::/job', MOUNTS), { version: 2, dir: '/cg/unified/job' });
  assert.equal(findCgroup('cpu', '2:cpu,cpuacct:/elsewhere', MOUNTS), undefined);
  assert.equal(findCgroup('cpu', '0::/job', ''), undefined);
});

test('a process that exceeds its memory limit is killed, and the cgroup is removed afterwards', async (t) => {
  if (!(await canSetLimits())) return t.skip('this user cannot create cgroups');
  await using workspace = Workspace.create('test');
  const limited = workspace.child();
  const hog = limited.start(process.execPath, [
    '-e',
    'process.stdin.on("data", () => Buffer.alloc(2 ** 29, 1) && process.exit())',
  ]);
  limitProcesses(limited, [hog.pid], { controller: 'memory', bytes: 2 ** 27 });
  const proc = (file: string): string => readFileSync(`/proc/${hog.pid}/${file}`, 'utf8');
  const dir = findCgroup('memory', proc('cgroup'), proc('mountinfo'))?.dir ?? assert.fail('no memory cgroup');
  hog.handle.stdin?.write('start');
  await hog.exited;
  assert.equal(hog.handle.signalCode, 'SIGKILL');
  await limited[Symbol.asyncDispose]();
  assert.ok(!readdirSync(dirname(dir)).includes(`eraft-bench-${hog.pid}`));
});

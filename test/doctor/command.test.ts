// eraft doctor, at real processes with real troubles.
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import type { Diagnosis } from '../../ts/doctor/diagnose.js';
import { Store } from '../../ts/index.js';
import { eraft } from '../support/cli.js';
import { TEST_MS, withFolder } from '../support/directories.js';
import { EXECUTABLE, ProcessCluster } from '../support/process-cluster.js';

/** eraft on a machine with a wrong clock and a low limit. */
const NEGLECTED = `
  import { execFileSync } from 'node:child_process';
  execFileSync('prlimit', ['--nofile=500', '--pid', String(process.pid)]);
  const { now } = Date;
  Date.now = () => now() + 600_000;
  process.argv[1] = ${JSON.stringify(EXECUTABLE)};
  await import(process.argv[1]);`;

test(
  'finds a wrong clock, a low limit, a stalled disk, a cut network and dead nodes from one address',
  { timeout: TEST_MS },
  (t) =>
    withFolder(async (folder) => {
      const cluster = await ProcessCluster.prepare({ faultyDisks: true, cuttable: true });
      t.after(() => cluster.stop());
      const finds = async (what: RegExp): Promise<string> => {
        for (;;) {
          const { stdout, stderr, code } = await eraft(['doctor', '-e', cluster.endpoints[0] ?? '']);
          assert.deepEqual([code, stderr, t.signal.aborted], [1, '', false], stdout);
          if (what.test(stdout)) return stdout;
        }
      };
      await finds(/CRITICAL: No node answers\n.*nothing listens there/);
      await writeFile(join(folder, 'neglected.mjs'), NEGLECTED);
      await cluster.exchange(1, join(folder, 'neglected.mjs'));
      await finds(/has not formed yet\n.*\n {2}do: +Start nodes 2 and 3/);
      await Promise.all([cluster.start(2), cluster.start(3)]);
      const client = await cluster.client();
      assert.match(await finds(/clock of node 1 is 10 min ahead/), /Node 1 may open only 500 files/);
      await cluster.membershipKnown();
      await client.cluster.lead(2);
      cluster.disk(3, 'stall', true);
      await client.put('a', 'b');
      await finds(/CRITICAL: The disk of node 3 has not answered/);
      cluster.disk(3, 'stall', false);
      cluster.isolate(1);
      assert.doesNotMatch(await finds(/Node 1 runs, but nodes 2 and 3 cannot reach it/), /No majority/);
      await Promise.all([cluster.kill(2), cluster.kill(3)]);
      await finds(/CRITICAL: No majority.*\n.*\n {2}do: +Bring back nodes 2 and 3/);
    }),
);

test('runs every check over TLS, and blames no cluster for a missing token', { timeout: TEST_MS }, () =>
  withFolder(async (folder) => {
    await eraft(['cert', 'init', '--dir', folder, '127.0.0.1']);
    const tls = { ca: join(folder, 'ca.crt'), cert: join(folder, 'node-1.crt'), key: join(folder, 'node-1.key') };
    await using store = await Store.open({ dir: join(folder, 'data'), tls, auth: true });
    const { address } = await store.serve({ listen: '127.0.0.1:0' });
    await store.users.add('eve', { monitor: true });
    const { token } = await store.users.issue('eve');
    const args = ['doctor', '--json', '-e', address, '--tls-ca', tls.ca];
    assert.match((await eraft(args)).stderr, /ERAFT_UNAUTHENTICATED/);
    const { stdout, code } = await eraft([...args, '--token', token]);
    const { state, checks } = JSON.parse(stdout) as Diagnosis;
    assert.equal(code, state === 'ok' ? 0 : 1);
    const isOwn = (name: string): boolean => !['disks', 'files'].includes(name); // those are as this machine is
    assert.deepEqual(
      checks.filter((check) => check.state === 'unknown' || (isOwn(check.name) && !/ok|note/.test(check.state))),
      [],
    );
    assert.match(stdout, /the first expires in 365 days/);
  }),
);

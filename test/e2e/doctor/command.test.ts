// Tests `eraft doctor` against real processes with injected faults. The command checks the health of a cluster, and
// reports each problem as a finding with a code, a summary and a remedy.
//
// Needs: Linux, gcc, prlimit
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import type { Diagnosis } from '../../../ts/doctor/diagnose.js';
import { Store } from '../../../ts/index.js';
import { eraft } from '../../support/cli.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../../support/directories.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, mentions } from '../../support/messages.js';
import { EXECUTABLE, ProcessCluster } from '../../support/process-cluster.js';

/** `assertGolden(label, text)` compares `text` with the section `label` of this test's golden file. */
const assertGolden = goldenFile(import.meta.url);

/** A script that runs eraft with a clock that is 10 minutes ahead and a low file descriptor limit. */
const MISCONFIGURED_LAUNCHER = `
  import { execFileSync } from 'node:child_process';
  execFileSync('prlimit', ['--nofile=500', '--pid', String(process.pid)]);
  const { now } = Date;
  Date.now = () => now() + 600_000;
  process.argv[1] = ${JSON.stringify(EXECUTABLE)};
  await import(process.argv[1]);`;

test(
  'given one endpoint, doctor finds clock skew, a low file limit, a stalled disk, a partition and dead nodes',
  { timeout: TEST_TIMEOUT_MS },
  (t) =>
    withTempDir(async (dir) => {
      // Sets up nodes 1 to 3 without starting them.
      const cluster = await ProcessCluster.prepare({ faultyDisks: true, partitionable: true });
      t.after(() => cluster.stop());
      /**
       * Runs `eraft doctor` against node 1, asserts that it reports a problem (exit code 1), and returns its output.
       */
      const doctor = async (...flags: string[]): Promise<string> => {
        const { stdout, stderr, code } = await eraft(['doctor', '-e', cluster.endpoints[0] ?? '', ...flags]);
        assert.deepEqual([code, stderr, t.signal.aborted], [1, '', false], stdout);
        return stdout;
      };
      /**
       * Runs `eraft doctor` until it reports a finding with `code` whose `field` mentions `values` (node ids or
       * amounts). Returns that finding, with all findings of that run in `all`.
       */
      const waitForFinding = async (code: string, field: 'summary' | 'remedy', ...values: number[]) => {
        for (;;) {
          const { findings } = JSON.parse(await doctor('--json')) as Diagnosis;
          const found = findings.find((finding) => finding.code === code && mentions(finding[field], ...values));
          if (found !== undefined) return { ...found, all: findings };
        }
      };
      const noResponse = await waitForFinding('no-response', 'summary');
      assert.equal(noResponse.severity, 'critical');
      assertMentions(noResponse.explanation, 'ECONNREFUSED');
      assertGolden('report when no node answers', await doctor());
      await writeFile(join(dir, 'misconfigured.mjs'), MISCONFIGURED_LAUNCHER);
      // Starts only node 1, with the script as its executable. The cluster cannot form without nodes 2 and 3.
      await cluster.restartWithVersion(1, join(dir, 'misconfigured.mjs'));
      assertGolden('remedy of not-formed', (await waitForFinding('not-formed', 'remedy', 2, 3)).remedy);
      await Promise.all([cluster.start(2), cluster.start(3)]);
      const client = await cluster.client();
      // Node 1 is 10 minutes ahead, and has a limit of 500 files.
      const clockSkew = await waitForFinding('clock-skew', 'summary', 1, 10);
      assertGolden('clock-skew', clockSkew.summary);
      assert.ok(clockSkew.all.some(({ code, summary }) => code === 'file-limit-low' && mentions(summary, 1, 500)));
      await cluster.waitForMembership();
      // Makes node 2 the leader, so that the stalled disk is a follower's.
      await client.cluster.lead(2);
      cluster.setDiskFault(3, 'stall', true);
      await client.put('a', 'b');
      const stalled = await waitForFinding('disk-stalled', 'summary', 3);
      assert.equal(stalled.severity, 'critical');
      assertGolden('disk-stalled', stalled.summary.replace(/[\d.]+ (s|min)\b/, '<duration>'));
      cluster.setDiskFault(3, 'stall', false);
      cluster.isolate(1);
      const isolated = await waitForFinding('link-broken', 'summary', 1, 2, 3);
      assertGolden('link-broken', isolated.summary);
      assert.ok(isolated.all.every(({ code }) => code !== 'no-quorum'));
      await Promise.all([cluster.kill(2), cluster.kill(3)]);
      const noQuorum = await waitForFinding('no-quorum', 'remedy', 2, 3);
      assert.equal(noQuorum.severity, 'critical');
      assertGolden('remedy of no-quorum', noQuorum.remedy);
    }),
);

test(
  'doctor runs every check over TLS, and reports a missing token as an authentication error',
  { timeout: TEST_TIMEOUT_MS },
  () =>
    withTempDir(async (dir) => {
      await eraft(['cert', 'init', '--dir', dir, '127.0.0.1']);
      const tls = { ca: join(dir, 'ca.crt'), cert: join(dir, 'node-1.crt'), key: join(dir, 'node-1.key') };
      await using store = await Store.open({ dir: join(dir, 'data'), tls, auth: true });
      const { address } = await store.serve({ listen: '127.0.0.1:0' });
      await store.users.add('eve', { monitor: true });
      const { token } = await store.users.issue('eve');
      const args = ['doctor', '--json', '-e', address, '--tls-ca', tls.ca];
      assert.match((await eraft(args)).stderr, /ERAFT_UNAUTHENTICATED/);
      const { stdout, code } = await eraft([...args, '--token', token]);
      const { state, checks } = JSON.parse(stdout) as Diagnosis;
      assert.equal(code, state === 'ok' ? 0 : 1);
      // The results of the checks `disks` and `files` depend on the test machine. All others must pass: `note` is the
      // lowest severity and is not a failure. No check may be `unknown`.
      const isMachineIndependent = (name: string): boolean => !['disks', 'files'].includes(name);
      assert.deepEqual(
        checks.filter(
          (check) => check.state === 'unknown' || (isMachineIndependent(check.name) && !/ok|note/.test(check.state)),
        ),
        [],
      );
      // The certificate is valid for 365 days.
      assertMentions(checks.find(({ name }) => name === 'certificates')?.observed ?? '', 365);
    }),
);

// Performs the rolling upgrade that docs/upgrades.md describes.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { VERSION } from '../../ts/base/version.js';
import { EXIT } from '../../ts/cli/exit.js';
import { eraft, type Ran } from '../support/cli.js';
import { withFolder } from '../support/directories.js';
import { assertMentions, numbersIn } from '../support/messages.js';
import { makeNextVersion, NEXT_VERSION } from '../support/next-version.js';
import { freePort } from '../support/ports.js';
import { EXECUTABLE, ProcessCluster } from '../support/process-cluster.js';
import { until } from '../support/until.js';
import { Workload } from './workload.js';

test(
  'a rolling upgrade under load, with one node temporarily downgraded, fails no write and raises the feature level',
  {
    timeout: 600_000,
  },
  () =>
    withFolder(async (folder) => {
      makeNextVersion(join(folder, 'next'));
      const next = join(folder, 'next/build/ts/cli/main.js');
      const cluster = await ProcessCluster.start();
      try {
        const observer = await cluster.client();
        const endpoints = ['--endpoints', cluster.endpoints.join(',')];
        const run = async (...args: string[]): Promise<string> => {
          const { code, stdout, stderr } = await eraft([...args, ...endpoints, '--timeout', '30000']);
          assert.equal(code, 0, stderr);
          return stdout;
        };
        /** Waits until every node has applied all entries committed before the call, and returns the feature level. */
        const caughtUp = async (): Promise<number> => {
          let goal = Number.POSITIVE_INFINITY;
          for (;;) {
            const { nodes, leader, featureLevel = 0 } = await observer.status();
            const isDone = nodes.every(({ appliedIndex = 0 }) => appliedIndex >= goal);
            if (isDone && leader !== null) return featureLevel;
            goal = Math.min(goal, Math.max(...nodes.map(({ commitIndex = 0 }) => commitIndex)));
          }
        };
        const restore = (backup: string) =>
          eraft(['restore', join(folder, backup), '--data-dir', join(folder, `${backup}-restored`)]);
        const leader = await cluster.leader();
        const load = new Workload([await cluster.client(), await cluster.client()]);
        load.start(8);
        await load.progress(50);
        await run('backup', join(folder, 'before'));
        const before = await caughtUp();
        const [one = 0, two = 0] = cluster.ids.filter((id) => id !== leader);

        for (const [id, version] of [
          [one, next],
          [two, next],
          [two, EXECUTABLE],
          [two, next],
        ] as const) {
          await cluster.exchange(id, version);
          assert.equal(await caughtUp(), before);
          await load.progress(50);
        }
        // The warnings come after the heading, the column names and one row per node.
        const remarks = async (): Promise<string[]> =>
          (await run('status'))
            .trimEnd()
            .split('\n')
            .slice(2 + cluster.ids.length);
        const [pending = ''] = await remarks();
        assertMentions(pending, VERSION);
        assert.deepEqual(numbersIn(pending).slice(0, 2), [before + 1, leader]);

        await run('node', 'lead', String(one));
        await cluster.exchange(leader, next);
        while ((await caughtUp()) === before);
        await until(async () => assert.deepEqual(await remarks(), []));
        await load.progress(50);

        const assertTooOld = ({ code, stderr }: Pick<Ran, 'code' | 'stderr'>): void => {
          assert.equal(code, EXIT.environment, stderr);
          assertMentions(stderr, 'ERAFT_VERSION', NEXT_VERSION);
        };
        await assert.rejects(cluster.exchange(two, EXECUTABLE));
        assertTooOld({ code: await cluster.ended(two), stderr: cluster.log(two) });
        const addresses = [
          '--listen',
          `127.0.0.1:${await freePort()}`,
          '--peer-listen',
          `127.0.0.1:${await freePort()}`,
        ];
        const newcomer = ['--data-dir', join(folder, 'new'), ...addresses, '--join', cluster.endpoints.join(',')];
        assertTooOld(await eraft(['serve', ...newcomer]));
        await cluster.exchange(two, next);
        await caughtUp();
        await run('backup', join(folder, 'after'));
        assertTooOld(await restore('after'));
        assert.equal((await restore('before')).code, 0);

        await load.stop();
        await load.verify(await cluster.client());
        assert.deepEqual([load.refused, load.unknown], [0, 0], 'no write may fail during the upgrade');
      } catch (error) {
        for (const id of cluster.ids) process.stderr.write(`--- node ${id}\n${cluster.log(id).slice(-3_000)}\n`);
        throw error;
      } finally {
        await cluster.stop();
        rmSync(join(folder, 'next'), { recursive: true });
      }
    }),
);

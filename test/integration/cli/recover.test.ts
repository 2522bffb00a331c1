// Tests unsafe recovery with `eraft recover`, which makes a new cluster from one remaining data directory after a
// quorum is lost permanently. It keeps the old data in the subdirectory `before-recovery`.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  closeSync,
  cpSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { EXIT } from '../../../ts/cli/exit.js';
import { Client } from '../../../ts/client.js';
import { Store } from '../../../ts/index.js';
import { openStorage } from '../../../ts/storage/index.js';
import { CLI_PATH, cleanEnvironment, eraft } from '../../support/cli.js';
import { withTempDir } from '../../support/directories.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, lastLine, maskNumbers, rejectionMessage } from '../../support/messages.js';
import { freePort } from '../../support/ports.js';
import { ServerProcess } from '../../support/server-process.js';

const assertGolden = goldenFile(import.meta.url);

interface RecoverySummary {
  readonly id: number;
  readonly clusterId: string;
  readonly lastTerm: number;
  readonly lastIndex: number;
  readonly lastWritten: string;
  readonly peers: readonly { readonly id: number }[];
  readonly problems: readonly string[];
  readonly oldDataDir: string | null;
}

async function dryRun(dir: string): Promise<RecoverySummary> {
  const result = await eraft(['recover', '--dir', dir, '--dry-run', '--json']);
  assert.equal(result.code, EXIT.ok, result.stderr);
  return JSON.parse(result.stdout) as RecoverySummary;
}

test(
  'after two of three nodes are lost under load, the third recovers as a new cluster that other nodes can join',
  { timeout: 180_000 },
  () =>
    withTempDir(async (tempDir) => {
      const ids = [1, 2, 3];
      const ports = new Map(
        await Promise.all(ids.map(async (id) => [id, [await freePort(), await freePort()]] as const)),
      );
      // Returns [client port, peer port].
      const portsOf = (id: number): [number, number] => (ports.get(id) ?? []) as unknown as [number, number];
      const endpoints = ids.map((id) => `127.0.0.1:${portsOf(id)[0]}`);
      const peers = ids.map((id) => `${id}=127.0.0.1:${portsOf(id)[1]}`).join(',');
      const dir = (id: number): string => join(tempDir, `${id}`);
      const startMember = (id: number, dataDir = dir(id)): Promise<ServerProcess> =>
        ServerProcess.start(dataDir, ...portsOf(id), '--id', `${id}`, '--peers', peers);
      const startJoining = (id: number): Promise<ServerProcess> =>
        ServerProcess.start(dir(id), ...portsOf(id), '--join', endpoints[0] ?? '');
      const [node1, node2, node3] = (await Promise.all(ids.map((id) => startMember(id)))) as [
        ServerProcess,
        ServerProcess,
        ServerProcess,
      ];

      // This waits for the cluster to form, which may take longer than the timeout of `oldClient`.
      const survivor = await Client.connect(endpoints[0] ?? '', { timeoutMs: 30_000 });
      const oldClient = await Client.connect(endpoints, { timeoutMs: 3_000 });
      const client = oldClient.as('utf8', 'utf8');
      let revision = 0;
      for (let i = 0; i < 200; i++) ({ revision } = await client.put(`key-${i}`, `${i}`, { timeoutMs: 30_000 }));
      // Wait until node 1 has applied all 200 writes.
      await survivor.get('key-0', { consistency: 'stale', minRevision: revision });
      await survivor.close();
      let nextKeyNumber = 200;
      const writer = (async () => {
        for (; ; nextKeyNumber++) await client.put(`key-${nextKeyNumber}`, `${nextKeyNumber}`);
      })();
      await Promise.all([node2.stop('SIGKILL'), node3.stop('SIGKILL')]);
      await assert.rejects(writer, { code: /ERAFT_(TIMEOUT|UNAVAILABLE|OUTCOME_UNKNOWN)/ });
      cpSync(dir(2), join(tempDir, 'old-disk'), { recursive: true });
      for (const id of [2, 3]) rmSync(dir(id), { recursive: true });

      const whileRunning = await eraft(['recover', '--dir', dir(1), '--yes']);
      assert.equal(whileRunning.code, EXIT.environment, whileRunning.stderr);
      assert.match(whileRunning.stderr, /ERAFT_DATA_LOCKED/);
      await node1.stop();

      const before = await dryRun(dir(1));
      assert.ok(
        before.lastTerm > 0 && before.lastIndex > 200 && before.clusterId !== null && before.oldDataDir === null,
      );
      assert.deepEqual([before.id, before.peers.map(({ id }) => id)], [1, [2, 3]]);
      // Without --yes, the command only prints the consequences. `assertGolden(label, text)` compares text with the
      // section `label` of recover.golden.
      const unconfirmed = await eraft(['recover', '--dir', dir(1)]);
      assert.equal(unconfirmed.code, EXIT.usage, unconfirmed.stdout);
      assertGolden('consequences', unconfirmed.stdout.split('\n\n').at(-1) ?? '');
      assert.match(unconfirmed.stderr, /--yes/);
      assert.deepEqual(await dryRun(dir(1)), before, 'an unconfirmed recovery must change nothing');
      const recovered = await eraft(['recover', '--dir', dir(1), '--yes']);
      assert.equal(recovered.code, EXIT.ok, recovered.stderr);
      assert.match(recovered.stdout, /before-recovery/);

      const recoveredNode = await startMember(1); // Started with the same flags as before the recovery.
      const newClient = await Client.connect(endpoints[0] ?? '', { timeoutMs: 10_000 });
      assert.notEqual(newClient.clusterId, before.clusterId);
      const newKv = newClient.as('utf8', 'utf8');
      let recoveredKeys = 0;
      while ((await newKv.get(`key-${recoveredKeys}`)) === `${recoveredKeys}`) recoveredKeys += 1;
      assert.ok(recoveredKeys >= 200, `${recoveredKeys}`);
      assert.equal(await newKv.get(`key-${recoveredKeys + 1}`), undefined);
      // Recovery skips 2^32 revisions, so that the new cluster never reuses a revision of the old one.
      assert.ok((await newKv.put('new', 'x')).revision > 2 ** 32);

      // A node of the old cluster is rejected by the new one.
      const oldMember = await startMember(2, join(tempDir, 'old-disk'));
      await oldMember.waitForLog(/ERAFT_WRONG_CLUSTER/);
      await oldMember.stop('SIGKILL');
      await startJoining(2);
      const lastJoiner = await startJoining(3);
      for (;;) {
        const nodes = await newClient.cluster.nodes();
        assert.ok(
          nodes.every(({ id }) => id === 1 || id > 3),
          'node ids must not be reused',
        );
        if (nodes.filter(({ role }) => role === 'voter').length === 3) break;
      }
      // A client of the old cluster is rejected by the new one.
      await assert.rejects(client.put('late', 'x'), { code: 'ERAFT_WRONG_CLUSTER' });

      // Node 4 now uses dir(2), and node 5 uses dir(3). Recovery is rejected for node 5, because it was removed. It is
      // also rejected for node 1, because its peer, node 4, still runs.
      await newClient.cluster.remove(5, { force: true });
      await lastJoiner.waitForLog(/ERAFT_IDENTITY_MISMATCH|"event":"removed"/);
      await Promise.all([lastJoiner.stop(), recoveredNode.stop()]);
      for (const [id, label] of [
        [3, 'removed replica'],
        [1, 'majority is alive'],
      ] as const) {
        const refused = await eraft(['recover', '--dir', dir(id), '--yes']);
        assert.equal(refused.code, EXIT.usage);
        const [problem = ''] = (await dryRun(dir(id))).problems;
        assertGolden(label, maskNumbers(problem));
        assertMentions(refused.stderr, problem);
      }
      await oldClient.close();
      await newClient.close();
    }),
);

/** Creates a standalone store with 100 keys in `dir`. */
async function createFilledStore(dir: string): Promise<void> {
  const store = await Store.open({ dir });
  for (let i = 0; i < 100; i++) await store.put(`key-${i}`, 'x'.repeat(10_000));
  await store.close();
}

async function countKeys(dir: string): Promise<number> {
  const store = await Store.open({ dir, mustExist: true });
  let count = 0;
  for await (const _ of store.scan()) count += 1;
  await store.close();
  return count;
}

test(
  'a recovery that is killed at any step can be repeated, and both the old and the new data are complete',
  { timeout: 180_000 },
  () =>
    withTempDir(async (tempDir) => {
      const templateDir = join(tempDir, 'origin');
      await createFilledStore(templateDir);
      // Recovery creates these paths in this order. Each round kills the process as soon as one of them exists.
      for (const killAtPath of [
        'recovering',
        'recovering/restoring',
        'recovering/store',
        'recovering/identity',
        'recovered',
      ]) {
        const dir = join(tempDir, killAtPath.replace('/', '-'));
        mkdirSync(dir, { mode: 0o700 });
        cpSync(templateDir, dir, { recursive: true });
        const child = spawn(process.execPath, [CLI_PATH, 'recover', '--dir', dir, '--yes'], {
          env: cleanEnvironment(),
        });
        const exited = once(child, 'exit');
        while (child.exitCode === null && !existsSync(join(dir, killAtPath))) await new Promise(setImmediate);
        child.kill('SIGKILL');
        await exited;
        const retry = await eraft(['recover', '--dir', dir, '--yes']);
        assert.equal(retry.code, EXIT.ok, `${killAtPath}: ${retry.stderr}`);
        assert.equal(await countKeys(dir), 100, killAtPath);
        assert.equal(await countKeys(join(dir, 'before-recovery')), 100, 'the old data must be kept');
        assert.deepEqual(
          readdirSync(dir).filter((name) => name.startsWith('recover')),
          [],
        );
      }
    }),
);

test("recovery is rejected for a directory without data, and while an earlier recovery's old data is still there", () =>
  withTempDir(async (tempDir) => {
    const empty = join(tempDir, 'empty');
    mkdirSync(empty);
    for (const dir of [empty, join(tempDir, 'absent')]) {
      const result = await eraft(['recover', '--dir', dir, '--yes']);
      assert.equal(result.code, EXIT.environment);
      assertMentions(result.stderr, 'ERAFT_DATA_MISSING', dir);
      assertGolden('no data', result.stderr.replaceAll(dir, '<dir>'));
    }
    assert.deepEqual([readdirSync(empty), readdirSync(tempDir)], [[], ['empty']]);
    const dir = join(tempDir, 'data');
    await createFilledStore(dir);
    const recovered = await Store.recover({ dir, confirm: ({ peers }) => peers.length === 0 });
    assert.equal(recovered, join(dir, 'before-recovery'));
    assert.equal(await countKeys(dir), 100);
    const retry = await rejectionMessage(Store.recover({ dir, confirm: () => true }), 'ERAFT_CONFIG');
    assertMentions(retry, 'before-recovery');
    assertGolden('second recovery', retry);
    rmSync(join(dir, 'before-recovery'), { recursive: true });
    assert.equal(await Store.recover({ dir, confirm: () => false }), null);
    assert.ok(await Store.recover({ dir, confirm: () => true }));
  }));

function corruptLog(dir: string): void {
  const [segment = ''] = readdirSync(join(dir, 'log')).filter((name) => name.endsWith('.log'));
  const file = openSync(join(dir, 'log', segment), 'r+');
  // Overwrite bytes in the middle of the log, which holds about 1 MB.
  writeSync(file, 'damaged', 300_000);
  closeSync(file);
}

test('a corrupt log is recovered only with --force, and is unchanged until the recovery is confirmed', () =>
  withTempDir(async (dir) => {
    await createFilledStore(dir);
    corruptLog(dir);
    const refused = await eraft(['recover', '--dir', dir, '--yes']);
    assert.equal(refused.code, EXIT.environment);
    assertMentions(refused.stderr, 'ERAFT_DATA_DAMAGED', '--force');
    const readLog = () => readdirSync(join(dir, 'log')).map((name) => [name, readFileSync(join(dir, 'log', name))]);
    const logBefore = readLog();
    assert.equal(await Store.recover({ dir, force: true, confirm: () => false }), null);
    assert.ok(isDeepStrictEqual(readLog(), logBefore), 'a declined recovery must not change the log');
    const forced = await eraft(['recover', '--dir', dir, '--yes', '--force']);
    assert.equal(forced.code, EXIT.ok, forced.stderr);
    // The problem is the last row of the summary. The text after its colon is the storage engine's description of the
    // corruption.
    const problem = lastLine(forced.stdout.split('\n\n')[0] ?? '');
    assertGolden('forced recovery of a damaged log', problem.replace(/: .*/, ': <damage>'));
    assert.equal(await countKeys(dir), 100, 'the store must still have all keys');
  }));

test('a survivor whose corrupt log names a shard that its store lacks is recovered up to the corruption', () =>
  withTempDir(async (dir) => {
    await createFilledStore(dir);
    {
      await using store = await Store.open({ dir });
      await store.cluster.split('key-5', { force: true });
    }
    await countKeys(dir); // writes a checkpoint that lists the new shards
    rmSync(join(dir, 'store'), { recursive: true });
    corruptLog(dir);
    await assert.rejects(Store.recover({ dir, confirm: () => true }), { code: 'ERAFT_DATA_DAMAGED' });
    const forced = await eraft(['recover', '--dir', dir, '--yes', '--force']);
    assert.equal(forced.code, EXIT.ok, forced.stderr);
    assertMentions(forced.stdout, 'shard 2', 'shard 3');
    assert.ok((await countKeys(dir)) > 0);
  }));

test('a survivor that has confirmed a change to users, but lacks it in its log, needs --force', () =>
  withTempDir(async (dir) => {
    await createFilledStore(dir);
    const storage = await openStorage({ dir, onProgress: () => undefined });
    storage.usersFile.saveUsers(2 ** 50, Buffer.from('{}'));
    await storage.close();
    await assert.rejects(Store.recover({ dir, confirm: () => true }), { code: 'ERAFT_CONFIG' });
  }));

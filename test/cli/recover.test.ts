// Tests unsafe recovery with `eraft recover`, after a quorum is lost permanently and one data directory remains.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, cpSync, existsSync, mkdirSync, openSync, readdirSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { EXIT } from '../../ts/cli/exit.js';
import { Client } from '../../ts/client.js';
import { Store } from '../../ts/index.js';
import { cleanEnvironment, eraft, MAIN } from '../support/cli.js';
import { withFolder } from '../support/directories.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, lastLine, maskNumbers, rejectionMessage } from '../support/messages.js';
import { freePort } from '../support/ports.js';
import { Server } from '../support/server-process.js';

const assertGolden = goldenFile(import.meta.url);

interface Found {
  readonly id: number;
  readonly cluster: string;
  readonly lastTerm: number;
  readonly lastIndex: number;
  readonly lastWritten: string;
  readonly others: readonly { readonly id: number }[];
  readonly problems: readonly string[];
  readonly kept: string | null;
}

async function surveyed(dir: string): Promise<Found> {
  const ran = await eraft(['recover', '--data-dir', dir, '--dry-run', '--json']);
  assert.equal(ran.code, EXIT.ok, ran.stderr);
  return JSON.parse(ran.stdout) as Found;
}

test('after two of three nodes are lost under load, the third recovers as a new cluster that other nodes can join', { timeout: 180_000 }, () =>
  withFolder(async (folder) => {
    const ids = [1, 2, 3];
    const ports = new Map(
      await Promise.all(ids.map(async (id) => [id, [await freePort(), await freePort()]] as const)),
    );
    const portsOf = (id: number): [number, number] => (ports.get(id) ?? []) as unknown as [number, number];
    const endpoints = ids.map((id) => `127.0.0.1:${portsOf(id)[0]}`);
    const peers = ids.map((id) => `${id}=127.0.0.1:${portsOf(id)[1]}`).join(',');
    const dir = (id: number): string => join(folder, `${id}`);
    const member = (id: number, data = dir(id)): Promise<Server> =>
      Server.start(data, ...portsOf(id), '--id', `${id}`, '--peers', peers);
    const newcomer = (id: number): Promise<Server> =>
      Server.start(dir(id), ...portsOf(id), '--join', endpoints[0] ?? '');
    const [one, two, three] = (await Promise.all(ids.map((id) => member(id)))) as [Server, Server, Server];

    const client = (await Client.connect(endpoints, { timeoutMs: 3_000 })).as('utf8', 'utf8');
    let revision = 0;
    for (let i = 0; i < 200; i++) ({ revision } = await client.put(`key-${i}`, `${i}`));
    const survivor = await Client.connect(endpoints[0] ?? '');
    // Wait until node 1 has applied all 200 writes.
    await survivor.get('key-0', { consistency: 'stale', minRevision: revision });
    await survivor.close();
    let next = 200;
    const writer = (async () => {
      for (; ; next++) await client.put(`key-${next}`, `${next}`);
    })();
    await Promise.all([two.stop('SIGKILL'), three.stop('SIGKILL')]);
    await assert.rejects(writer, { code: /ERAFT_(TIMEOUT|UNAVAILABLE|OUTCOME_UNKNOWN)/ });
    cpSync(dir(2), join(folder, 'old-disk'), { recursive: true });
    for (const id of [2, 3]) rmSync(dir(id), { recursive: true });

    const running = await eraft(['recover', '--data-dir', dir(1), '--yes']);
    assert.equal(running.code, EXIT.environment, running.stderr);
    assert.match(running.stderr, /ERAFT_DATA_LOCKED/);
    await one.stop();

    const before = await surveyed(dir(1));
    assert.ok(before.lastTerm > 0 && before.lastIndex > 200 && before.cluster !== '' && before.kept === null);
    assert.deepEqual([before.id, before.others.map(({ id }) => id)], [1, [2, 3]]);
    const unconfirmed = await eraft(['recover', '--data-dir', dir(1)]);
    assert.equal(unconfirmed.code, EXIT.usage, unconfirmed.stdout);
    assertGolden('consequences', unconfirmed.stdout.split('\n\n').at(-1) ?? '');
    assert.match(unconfirmed.stderr, /--yes/);
    assert.deepEqual(await surveyed(dir(1)), before, 'an unconfirmed recovery must change nothing');
    const recovered = await eraft(['recover', '--data-dir', dir(1), '--yes']);
    assert.equal(recovered.code, EXIT.ok, recovered.stderr);
    assert.match(recovered.stdout, /before-recovery/);

    const first = await member(1); // Started with the same flags as before the recovery.
    const another = await Client.connect(endpoints[0] ?? '', { timeoutMs: 10_000 });
    assert.notEqual(another.clusterId, before.cluster);
    const later = another.as('utf8', 'utf8');
    let held = 0;
    while ((await later.get(`key-${held}`)) === `${held}`) held += 1;
    assert.ok(held >= 200, `${held}`);
    assert.equal(await later.get(`key-${held + 1}`), undefined);
    assert.ok((await later.put('new', 'x')).revision > 2 ** 32);

    const old = await member(2, join(folder, 'old-disk'));
    await old.says(/ERAFT_WRONG_CLUSTER/);
    await old.stop('SIGKILL');
    await newcomer(2);
    const last = await newcomer(3);
    for (;;) {
      const nodes = await another.cluster.nodes();
      assert.ok(
        nodes.every(({ id }) => id === 1 || id > 3),
        'node ids must not be reused',
      );
      if (nodes.filter(({ role }) => role === 'voter').length === 3) break;
    }
    await assert.rejects(client.put('late', 'x'), { code: 'ERAFT_WRONG_CLUSTER' });

    // Recovery is rejected where it would do harm: on a removed node, and while a quorum is alive.
    await another.cluster.remove(5);
    await last.says(/ERAFT_REPLICA_UNKNOWN|"event":"removed"/);
    await Promise.all([last.stop(), first.stop()]);
    for (const [id, label] of [
      [3, 'removed replica'],
      [1, 'majority is alive'],
    ] as const) {
      const refused = await eraft(['recover', '--data-dir', dir(id), '--yes']);
      assert.equal(refused.code, EXIT.usage);
      const [problem = ''] = (await surveyed(dir(id))).problems;
      assertGolden(label, maskNumbers(problem));
      assertMentions(refused.stderr, problem);
    }
    await client.close();
    await later.close();
  }),
);

/** Creates a standalone store with 100 keys in `dir`. */
async function filled(dir: string): Promise<void> {
  const store = await Store.open({ dir });
  for (let i = 0; i < 100; i++) await store.put(`key-${i}`, 'x'.repeat(10_000));
  await store.close();
}

async function keysIn(dir: string): Promise<number> {
  const store = await Store.open({ dir, mustExist: true });
  let found = 0;
  for await (const _ of store.scan()) found += 1;
  await store.close();
  return found;
}

test('a recovery that is killed at any step can be repeated, and both the old and the new data are complete', { timeout: 180_000 }, () =>
  withFolder(async (folder) => {
    const origin = join(folder, 'origin');
    await filled(origin);
    for (const appearance of [
      'recovering',
      'recovering/restoring',
      'recovering/store',
      'recovering/identity',
      'recovered',
    ]) {
      const dir = join(folder, appearance.replace('/', '-'));
      mkdirSync(dir, { mode: 0o700 });
      cpSync(origin, dir, { recursive: true });
      const child = spawn(process.execPath, [MAIN, 'recover', '--data-dir', dir, '--yes'], { env: cleanEnvironment() });
      const ended = once(child, 'exit');
      while (child.exitCode === null && !existsSync(join(dir, appearance))) await new Promise(setImmediate);
      child.kill('SIGKILL');
      await ended;
      const again = await eraft(['recover', '--data-dir', dir, '--yes']);
      assert.equal(again.code, EXIT.ok, `${appearance}: ${again.stderr}`);
      assert.equal(await keysIn(dir), 100, appearance);
      assert.equal(await keysIn(join(dir, 'before-recovery')), 100, 'the old data must be kept');
      assert.deepEqual(
        readdirSync(dir).filter((name) => name.startsWith('recover')),
        [],
      );
    }
  }),
);

test("recovery is rejected for a directory without data, and while an earlier recovery's old data is still there", () =>
  withFolder(async (folder) => {
    const empty = join(folder, 'empty');
    mkdirSync(empty);
    for (const dir of [empty, join(folder, 'absent')]) {
      const ran = await eraft(['recover', '--data-dir', dir, '--yes']);
      assert.equal(ran.code, EXIT.environment);
      assertMentions(ran.stderr, 'ERAFT_DATA_MISSING', dir);
      assertGolden('no data', ran.stderr.replaceAll(dir, '<dir>'));
    }
    assert.deepEqual([readdirSync(empty), readdirSync(folder)], [[], ['empty']]);
    const dir = join(folder, 'data');
    await filled(dir);
    const recovered = await Store.recover({ dir, confirm: ({ peers }) => peers.length === 0 });
    assert.equal(recovered, join(dir, 'before-recovery'));
    assert.equal(await keysIn(dir), 100);
    const again = await rejectionMessage(Store.recover({ dir, confirm: () => true }), 'ERAFT_CONFIG');
    assertMentions(again, 'before-recovery');
    assertGolden('second recovery', again);
    rmSync(join(dir, 'before-recovery'), { recursive: true });
    assert.equal(await Store.recover({ dir, confirm: () => false }), null);
    assert.ok(await Store.recover({ dir, confirm: () => true }));
  }));

test('a corrupt log is recovered only with --force', () =>
  withFolder(async (dir) => {
    await filled(dir);
    const [segment = ''] = readdirSync(join(dir, 'log')).filter((name) => name.endsWith('.log'));
    const file = openSync(join(dir, 'log', segment), 'r+');
    writeSync(file, 'damaged', 300_000);
    closeSync(file);
    const refused = await eraft(['recover', '--data-dir', dir, '--yes']);
    assert.equal(refused.code, EXIT.environment);
    assertMentions(refused.stderr, 'ERAFT_DATA_DAMAGED', '--force');
    const forced = await eraft(['recover', '--data-dir', dir, '--yes', '--force']);
    assert.equal(forced.code, EXIT.ok, forced.stderr);
    // The problem is the last row of the summary. The text after its colon is the storage engine's description of the
    // corruption.
    const problem = lastLine(forced.stdout.split('\n\n')[0] ?? '');
    assertGolden('forced recovery of a damaged log', problem.replace(/: .*/, ': <damage>'));
    assert.equal(await keysIn(dir), 100, 'the store must still have all keys');
  }));

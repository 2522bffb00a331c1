// Checks cross-shard transactions for the classic isolation anomalies, with real processes, while leaders are killed
// and shards split and move.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { type Client, EraftError } from '../../ts/client.js';
import { Store } from '../../ts/index.js';
import { Prng } from '../../ts/simulation/chance.js';
import { entriesOf } from '../simulation/backup-file.js';
import { ACCOUNTS, PLACES, sumByGetMany, sumByScan, type Text, transfer } from '../support/bank.js';
import { eraft } from '../support/cli.js';
import { withFolder } from '../support/directories.js';
import { ProcessCluster } from '../support/process-cluster.js';
import { SEED } from '../support/seeds.js';

const ROUNDS = process.env.ERAFT_SOAK === '1' ? 50 : 3;
const TELLER = fileURLToPath(new URL('./dying-teller.js', import.meta.url));
/** This only guards against hangs. On a saturated machine, constant transfers have starved a `getMany` for a minute. */
const TIMEOUT_MS = 300_000;
const FIRST_SPLITS = ['d', 'h'];

/** Starts three nodes with three shards, and two clients whose timeout outlasts every fault. */
async function start(t: TestContext): Promise<{ cluster: ProcessCluster; client: Client; kvs: readonly [Text, Text] }> {
  const cluster = await ProcessCluster.start({ flags: ['--segment-bytes', '9MiB'] });
  t.after(() => cluster.stop());
  const connect = (): Promise<Client> => cluster.client(cluster.endpoints, { timeoutMs: TIMEOUT_MS });
  const [client, other] = await Promise.all([connect(), connect()]);
  for (const key of FIRST_SPLITS) await client.cluster.split(key);
  return { cluster, client, kvs: [client.as('utf8', 'utf8'), other.as('utf8', 'utf8')] };
}

/**
 * Runs each task in a loop while shards split, replicas move off a node and back, and leaders are killed. After each
 * such event, every task must complete another iteration.
 */
async function shaken(cluster: ProcessCluster, client: Client, works: readonly (() => Promise<void>)[]): Promise<void> {
  const chance = new Prng(SEED, 'nemesis');
  const done = new EventEmitter();
  const progress = (): Promise<unknown> => Promise.all(works.map((_, i) => once(done, `${i}`)));
  const splits = chance.shuffled(PLACES.slice(1).filter((place) => !FIRST_SPLITS.includes(place)));
  let isOver = false;
  const running = Promise.all(
    works.map(async (work, i) => {
      for (; !isOver; done.emit(`${i}`)) await work();
    }),
  );
  const after = (event: Promise<unknown>): Promise<unknown> => Promise.race([running, event.then(progress)]);
  try {
    await after(progress());
    for (let round = 0; round < ROUNDS; round++) {
      for (const key of splits.splice(0, 2)) await after(client.cluster.split(key));
      const { id, leader } = chance.pick((await client.cluster.shards()).shards);
      await after(
        client.cluster.move(
          id,
          cluster.ids.filter((node) => node !== leader),
        ),
      );
      await after(client.cluster.move(id, cluster.ids));
      const killed = chance.pick((await client.cluster.shards()).shards).leader ?? 1;
      await after(cluster.kill(killed));
      await after(cluster.start(killed));
    }
  } finally {
    isOver = true;
  }
  await running;
}

/** Retries `read` if its read snapshot is lost, which happens when the replica that holds it stops or moves. */
async function insisting<T>(read: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await read();
    } catch (error) {
      if (!EraftError.is(error) || error.code !== 'ERAFT_SNAPSHOT_LOST') throw error;
    }
  }
}

async function restored(backup: Buffer, look: (kv: Text) => Promise<void>): Promise<void> {
  await withFolder(async (folder) => {
    const [file, dir] = [join(folder, 'backup'), join(folder, 'restored')];
    await writeFile(file, backup);
    const { code, stderr } = await eraft(['restore', file, '--data-dir', dir]);
    assert.equal(code, 0, stderr);
    await using store = await Store.open({ dir });
    await look(store.as('utf8', 'utf8'));
  });
}

test(`under faults, each transfer is applied once, and getMany, snapshot scans and backups see a sum of 0; ERAFT_SEED=${SEED}`, async (t) => {
  const { cluster, client, kvs } = await start(t);
  const chance = new Prng(SEED, 'transfers');
  const tellers = [...kvs, ...kvs].map((kv, i) => ({ kv, tally: `${PLACES[3 * i]}/tally`, made: 0 }));
  const backups: { readonly bytes: Buffer; readonly made: number }[] = [];
  await shaken(cluster, client, [
    ...tellers.map((teller) => async () => {
      await transfer(teller.kv, chance, teller.tally);
      teller.made++;
    }),
    async () => assert.equal(await sumByGetMany(kvs[0]), 0, 'getMany'),
    async () => {
      assert.equal(await insisting(() => sumByScan(kvs[1])), 0, 'snapshot scan');
      const made = tellers[0]?.made ?? 0;
      const bytes = Buffer.from(await insisting(() => new Response(client.backup()).arrayBuffer()));
      const entries = entriesOf(bytes);
      assert.equal(
        ACCOUNTS.reduce((sum, key) => sum + Number(entries.get(key)?.value ?? 0), 0),
        0,
        'backup',
      );
      backups.push({ bytes, made });
    },
  ]);
  for (const { kv, tally, made } of tellers) assert.equal(await kv.get(tally), `${made}`, tally);
  for (const { bytes, made } of chance.shuffled(backups).slice(0, 2)) {
    await restored(bytes, async (kv) => {
      assert.ok(Number((await kv.get('a/tally')) ?? 0) >= made, 'the backup must contain the transfers acknowledged before it began');
      await kv.transact(ACCOUNTS.map((key) => ({ increment: key, by: 0 }))); // checks that no key is still locked
      assert.equal(await sumByGetMany(kv), 0, 'restored backup');
    });
  }
  t.diagnostic(`${tellers.map(({ made }) => made).join(' + ')} transfers, ${backups.length} scans and backups`);
});

test(`under faults, conditional transactions allow neither write skew nor lost updates; ERAFT_SEED=${SEED}`, async (t) => {
  const { cluster, client, kvs } = await start(t);
  const chance = new Prng(SEED, 'doctors');
  // Write skew: two doctors are on call. Concurrently, each goes off call on the condition that the other is still on
  // call.
  const leave = async (): Promise<void> => {
    const [one = '', other = ''] = chance.shuffled(PLACES).map((place) => `${place}/doctor`);
    await kvs[0].transact([one, other].map((key) => ({ put: key, value: 'on call' })));
    const left = await Promise.all([
      kvs[0].transact([{ delete: one }], { when: [{ key: other, exists: true }] }),
      kvs[1].transact([{ delete: other }], { when: [{ key: one, exists: true }] }),
    ]);
    assert.equal(left.filter(({ ok }) => ok).length, 1, 'write skew');
    const gone = (await kvs[1].getMany([one, other])).map((entry) => entry === undefined);
    assert.deepEqual(
      gone,
      left.map(({ ok }) => ok),
    );
  };
  // Lost update: read some counters and write them back incremented, either across shards or within a single shard.
  const counts = new Map(['b/count', 'f/count', 'j/count'].map((key) => [key, 0]));
  let conflicts = 0;
  const count = (kv: Text) => async (): Promise<void> => {
    const keys = chance.shuffled([...counts.keys()]).slice(chance.below(counts.size));
    const read = await kv.getMany(keys);
    const { ok } = await kv.transact(
      keys.map((key, i) => ({ put: key, value: `${Number(read[i]?.value ?? 0) + 1}` })),
      { when: keys.map((key, i) => ({ key, revision: read[i]?.revision ?? 0 })) },
    );
    if (ok) for (const key of keys) counts.set(key, (counts.get(key) ?? 0) + 1);
    else conflicts++;
  };
  await shaken(cluster, client, [leave, ...[...kvs, ...kvs].map(count)]);
  for (const [key, made] of counts) assert.equal(await kvs[0].get(key), `${made}`, `lost update of ${key}`);
  assert.ok(conflicts > 0, 'the test must cause at least one conflict');
  t.diagnostic(`final counts ${[...counts.values()]}, with ${conflicts} conflicts`);
});

test('a client that is killed with transactions in flight leaves no key locked', async (t) => {
  const { cluster, kvs } = await start(t);
  const [kv] = kvs;
  const teller = spawn(process.execPath, [TELLER, ...cluster.endpoints], { stdio: 'inherit' });
  t.after(() => teller.kill('SIGKILL'));
  assert.deepEqual(await once(teller, 'exit'), [null, 'SIGKILL']);
  const killedAt = performance.now();
  await Promise.all(ACCOUNTS.map((key) => kv.increment(key, 0)));
  t.diagnostic(`all accounts were writable ${Math.round(performance.now() - killedAt)} ms after the kill`);
  await kv.transact(ACCOUNTS.map((key) => ({ increment: key, by: 0 })));
  assert.deepEqual([await sumByGetMany(kv), await sumByScan(kv)], [0, 0]);
});

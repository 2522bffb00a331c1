// The event log of a real node: what each interface records, and who may see it.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { systemClock } from '../../../ts/base/clock.js';
import { SILENT_LOGGER } from '../../../ts/base/logger.js';
import { Store } from '../../../ts/index.js';
import { AuditLog } from '../../../ts/kv/auth/audit.js';
import { rangeDeletionEvent } from '../../../ts/kv/events/event.js';
import { authNodeTest, createUserWithToken, FORBIDDEN, ROOT_TOKEN } from '../../support/access-control.js';
import { eraft } from '../../support/cli.js';
import { withTempDir } from '../../support/directories.js';
import { eventually } from '../../support/eventually.js';

authNodeTest('every interface records its deletions once, and only administrators see keys and users', async (node) => {
  const { store } = node;
  const deletions: Record<string, (token: string) => Promise<unknown>> = {
    ada: async (token) => (await node.client(token)).deleteRange({ prefix: 'secret/' }),
    bob: (token) => node.httpRequest(token, 'DELETE /v1/range?prefix=secret/'),
    cyd: (token) => node.redis(token).flushall(),
    dan: (token) => node.redis(token).multi().flushdb().exec(),
    eve: (token) => node.redis(token).eval("redis.call('flushdb')", 0),
    embedded: () => store.deleteRange({ prefix: 'secret/' }),
  };
  for (const [name, remove] of Object.entries(deletions)) {
    await store.put('secret/1', 'x');
    await remove(await createUserWithToken(store, name, { write: [''] }));
  }
  const usersOf = async (type: string) => (await store.cluster.events({ type })).map(({ user }) => user);
  await eventually(async () => assert.deepEqual(await usersOf('range-deletion'), [undefined, 'bob', 'ada']));
  assert.deepEqual(await usersOf('flush'), ['eve', 'dan', 'cyd']);
  const auditLines = node.logLines.filter(({ message, outcome }) => message === 'audit' && outcome === 'ok');
  assert.deepEqual(
    auditLines.map(({ user, action }) => `${user} ${action}`),
    ['ada keys.deleteRange', 'bob keys.deleteRange', 'cyd redis.flushall', 'dan redis.flush', 'eve redis.flush'],
  );
  assert.doesNotMatch(JSON.stringify(auditLines), /secret/);
  assert.notDeepEqual(await usersOf('user'), []);
  const { stdout } = await eraft(['events', '--endpoints', node.address, '--token', ROOT_TOKEN]);
  assert.match(stdout, /range-deletion +ada .*1 key.*secret\//);

  const monitor = await createUserWithToken(store, 'monitor', { monitor: true });
  const overHttp = await fetch(`http://${node.address}/v1/events`, { headers: { authorization: `Bearer ${monitor}` } });
  for (const text of [await overHttp.text(), JSON.stringify(await (await node.client(monitor)).cluster.events())]) {
    assert.match(text, /range-deletion/);
    assert.doesNotMatch(text, /secret|ada|bob|127\.0/);
  }
  const reader = await node.client(await createUserWithToken(store, 'reader', { read: ['a'] }));
  await assert.rejects(reader.cluster.events(), FORBIDDEN);
});

authNodeTest('events can be read in pages, and an invalid filter is rejected', async ({ store }) => {
  await store.users.add('ada', {});
  await store.put('a', 'x');
  await store.deleteRange({ prefix: 'a' });
  await eventually(async () => assert.equal((await store.cluster.events({ limit: 2 })).length, 2));
  const [first, second] = await store.cluster.events({ limit: 2 });
  assert.deepEqual(await store.cluster.events({ limit: 1, before: first?.id }), [second]);
  for (const filter of [{ limit: 0 }, { limit: 2_001 }, { type: 'x' }])
    await assert.rejects(store.cluster.events(filter), RangeError);
});

test('the audit log limits and counts small range deletions, and keeps every large one', () => {
  let nowMs = 0;
  const lines: unknown[] = [];
  const audit = new AuditLog(
    { ...SILENT_LOGGER, info: (_, fields) => void lines.push(fields) },
    { ...systemClock({ keepAlive: false }), now: () => nowMs },
  );
  const actor = { protocol: 'http', remote: '127.0.0.1' };
  const record = (count: number | undefined) =>
    audit.recordEvent(actor, rangeDeletionEvent({ first: Buffer.from('a'), end: Buffer.from('b') }, count));
  // A deletion is large from 100 keys, and `undefined` is an unknown count. Ten small ones per second are logged.
  for (let i = 0; i < 25; i++) record(99);
  record(100);
  record(undefined);
  nowMs += 1_000;
  record(1);
  assert.deepEqual(lines.slice(10), [
    { action: 'keys.deleteRange', details: { deletedCount: 100 }, outcome: 'ok', ...actor },
    { action: 'keys.deleteRange', details: {}, outcome: 'unknown', ...actor },
    { action: 'keys.deleteRange', details: { deletedCount: 1 }, outcome: 'ok', suppressed: 15, ...actor },
  ]);
});

test('a restart after a kill is recorded, a clean one is not, and closing keeps the last events', () =>
  withTempDir(async (dir) => {
    const program = `const { Store } = await import('${new URL('../../../ts/index.js', import.meta.url)}');
      await (await Store.open({ dir: process.argv[1] })).put('a', '1');
      process.kill(process.pid, 'SIGKILL');`;
    assert.equal(spawnSync(process.execPath, ['--input-type=module', '-e', program, dir]).signal, 'SIGKILL');
    const typesIn = async (store: Store) => (await store.cluster.events()).map(({ type }) => type);
    {
      await using store = await Store.open({ dir });
      await eventually(async () => assert.deepEqual(await typesIn(store), ['crash']));
      await store.deleteRange({ prefix: 'a' });
    }
    await using store = await Store.open({ dir });
    await store.cluster.setReadLease(500);
    await eventually(async () => assert.deepEqual(await typesIn(store), ['setting', 'range-deletion', 'crash']));
  }));

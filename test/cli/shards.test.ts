// Shards from the command line, on the nodes that `eraft cluster` starts.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { splitPoints } from '../../ts/cli/cluster/split.js';
import { readableKey } from '../../ts/cli/shard-table.js';
import type { ClusterStatus } from '../../ts/client.js';
import type { ShardStatus } from '../../ts/proto/status.js';
import { eraft, type Ran } from '../support/cli.js';
import { Supervisor } from './supervisor.js';

interface Told {
  readonly number: number;
  readonly shards: readonly ShardStatus[];
}

test('keys are split evenly for digits and small letters', () => {
  assert.deepEqual(splitPoints(1), []);
  assert.deepEqual(splitPoints(4), ['9', 'i', 'r']);
  assert.equal(splitPoints(36).join(''), '123456789abcdefghijklmnopqrstuvwxyz');
  const many = splitPoints(1_000);
  assert.deepEqual([...new Set(many)].sort(), many);
});

test('keys are shown as people can read them', () => {
  const shown = ['', 'user:1', 'ключ', ' a', 'a\n', 'say "hi"', { base64: '/wA=' }, 'k'.repeat(99)].map(readableKey);
  const long = `${'k'.repeat(31)}…`;
  assert.deepEqual(shown, ['(first)', 'user:1', 'ключ', '" a"', '"a\\n"', '"say \\"hi\\""', '0xff00', long]);
});

describe('five nodes with four shards', { timeout: 180_000 }, () => {
  const folder = mkdtempSync(join(tmpdir(), 'eraft-shards-'));
  let supervisor: Supervisor;
  const run = (...args: string[]): Promise<Ran> => eraft(args, { env: { ERAFT_ENDPOINTS: supervisor.endpoints } });
  const json = async <T>(...args: string[]): Promise<T> => {
    const ran = await run(...args, '--json');
    assert.equal(ran.code, 0, ran.stderr);
    return JSON.parse(ran.stdout) as T;
  };

  before(async () => {
    supervisor = new Supervisor(folder, '--nodes', '5', '--shards', '4');
    await supervisor.said(/5 nodes are running with 4 shards/);
  });
  after(async () => {
    assert.equal(await supervisor.end('SIGTERM'), 0, supervisor.output);
    rmSync(folder, { recursive: true, force: true });
  });

  test('status shows who has how many, and which keys', async () => {
    const { replicas, shards = [], shardCount } = await json<ClusterStatus>('status');
    assert.deepEqual(
      shards.map(({ start }) => start),
      ['', '9', 'i', 'r'],
    );
    assert.deepEqual([replicas.length, shardCount], [5, 4]);
    const { stdout } = await run('status');
    assert.match(stdout, /^id +address .* shards +leads +behind$/m);
    assert.match(stdout, /^4 shards/m);
    assert.match(stdout, /^\d+ +\(first\) +\d, \d, \d/m);
  });

  test('a shard is split, moved and released', async () => {
    const split = await json<Told>('shard', 'split', 'm');
    const shard = split.shards.find(({ start }) => start === 'm');
    assert.ok(shard !== undefined);
    const id = String(shard.id);
    const moved = await run('shard', 'move', id, '5', '1', '4');
    assert.equal(moved.code, 0, moved.stderr);
    assert.match(moved.stdout, new RegExp(`^${id} +m +1, 4, 5 .*stays there$`, 'm'));
    const slip = await run('shard', 'move', id, '4', '4');
    assert.match(slip.stderr, /would have one copy instead of 3/);
    const [endpoint = ''] = supervisor.endpoints.split(',');
    const overHttp = async (query: string) => {
      const url = `http://${endpoint}/v1/cluster/shards?op=move&id=${id}&${query}`;
      const answer = await fetch(url, { method: 'POST' });
      return [answer.status, await answer.text()] as const;
    };
    const [status, why] = await overHttp('nodes=4,4');
    assert.equal(status, 400, why);
    assert.match(why, /would have one copy instead of 3, .* force=true/);
    assert.equal((await overHttp('nodes=4&force=true&timeout=60000'))[0], 200);
    const alone = await run('shard', 'move', id, '4', '--force');
    assert.match(alone.stderr, new RegExp(`shard ${id} cannot be used while node 4 is away`));
    assert.match((await run('shard', 'lead', id, '4')).stdout, /stays there; 4 is to lead/);
    const released = await json<Told>('shard', 'release', id);
    assert.equal(released.shards.find((each) => each.id === shard.id)?.pinned, false);
    const before = await json<Told>('shard', 'list', '--at', String(split.number));
    assert.equal(before.number, split.number);
  });

  test('what cannot be done is said, and changes nothing', async () => {
    const nowhere = await run('shard', 'move', '2', '9', '--force');
    assert.equal(nowhere.code, 1);
    assert.match(nowhere.stderr, /there is no node 9[\s\S]*nothing was changed/);
    assert.equal((await run('shard', 'release', '99')).code, 1);
  });

  test('replicas: each shard goes to more nodes', async () => {
    const set = await run('cluster', 'set', 'replicas', '5');
    assert.equal(set.code, 0, set.stderr);
    assert.match(set.stdout, /^configuration \d+, 5 shards$/m);
    const back = await run('cluster', 'set', 'replicas', '3');
    assert.equal(back.code, 0, back.stderr);
  });

  test('a node is removed when its shards live elsewhere', async () => {
    const removed = await run('node', 'remove', '5');
    assert.equal(removed.code, 0, removed.stderr);
    const { shards } = await json<Told>('shard', 'list');
    assert.equal(shards.length, 5);
    for (const { nodes, learners } of shards) assert.ok(![...nodes, ...learners].includes(5));
  });
});

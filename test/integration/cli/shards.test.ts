// Tests the shard commands against a cluster that `eraft cluster` starts. `move` pins a shard to the given nodes,
// `lead` sets its preferred leader, and `release` returns it to automatic placement.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { splitPoints } from '../../../ts/cli/cluster/split.js';
import { formatStartKey } from '../../../ts/cli/shard-table.js';
import type { ClusterStatus } from '../../../ts/client.js';
import type { ShardStatus } from '../../../ts/proto/status.js';
import { type CliResult, eraft } from '../../support/cli.js';
import { eventually } from '../../support/eventually.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, cellsOf, firstLine, lastLine, maskNumbers, numbersIn } from '../../support/messages.js';
import { Supervisor } from './supervisor.js';

/** Compares text with the named section of shards.golden. */
const assertGolden = goldenFile(import.meta.url);

interface ShardList {
  /** The version of the shard layout. `--at` selects an earlier one. */
  readonly number: number;
  readonly shards: readonly ShardStatus[];
}

test('split points are spread evenly over digits and lower-case letters', () => {
  // The argument is the number of shards.
  assert.deepEqual(splitPoints(1), []);
  assert.deepEqual(splitPoints(4), ['9', 'i', 'r']);
  assert.equal(splitPoints(36).join(''), '123456789abcdefghijklmnopqrstuvwxyz');
  const many = splitPoints(1_000);
  assert.deepEqual([...new Set(many)].sort(), many);
});

test('a key is shown as text, quoted, in hex or truncated, depending on its content', () => {
  assertGolden('start of the first shard', formatStartKey(''));
  const shown = ['user:1', 'ключ', ' a', 'a\n', 'say "hi"', { base64: '/wA=' }, 'k'.repeat(99)].map(formatStartKey);
  const long = `${'k'.repeat(31)}…`;
  assert.deepEqual(shown, ['user:1', 'ключ', '" a"', '"a\\n"', '"say \\"hi\\""', '0xff00', long]);
});

describe('five nodes with four shards', { timeout: 180_000 }, () => {
  const dir = mkdtempSync(join(tmpdir(), 'eraft-shards-'));
  let supervisor: Supervisor;
  const run = (...args: string[]): Promise<CliResult> =>
    eraft(args, { env: { ERAFT_ENDPOINTS: supervisor.endpoints } });
  const json = async <T>(...args: string[]): Promise<T> => {
    const result = await run(...args, '--json');
    assert.equal(result.code, 0, result.stderr);
    return JSON.parse(result.stdout) as T;
  };

  before(async () => {
    supervisor = new Supervisor(dir, '--nodes', '5', '--shards', '4');
    await supervisor.ready();
    // The first line of output names the node count and the shard count.
    assert.deepEqual(numbersIn(firstLine(supervisor.stdout)).slice(0, 2), [5, 4]);
  });
  after(async () => {
    assert.equal(await supervisor.end('SIGTERM'), 0, supervisor.output);
    rmSync(dir, { recursive: true, force: true });
  });

  test('status shows the shard count, and the start key and nodes of each shard', async () => {
    // The command fails while a shard has no leader, and the new shards are still moving.
    const { nodes: nodeStatuses, shards = [], shardCount } = await eventually(() => json<ClusterStatus>('status'));
    assert.deepEqual(
      shards.map(({ start }) => start),
      ['', '9', 'i', 'r'],
    );
    assert.deepEqual([nodeStatuses.length, shardCount], [5, 4]);
    const { stdout } = await run('status');
    const [nodeTable = '', shardTable = ''] = stdout.split('\n\n');
    // `cellsOf` returns the cells of the first row that matches the pattern, here the header row.
    assertGolden('columns of the node table', cellsOf(nodeTable, / {2}/).join(' | '));
    assertMentions(firstLine(shardTable), 4);
    // The cells of the first shard's row: its id, start key and nodes.
    const [, start, nodes = ''] = cellsOf(shardTable, /^\d+ {2}/);
    assert.equal(start, formatStartKey(''));
    assert.match(nodes, /^\d, \d, \d/);
  });

  test('a shard can be split, moved and released, and a move to a single node needs --force', async () => {
    const split = await json<ShardList>('shard', 'split', 'm');
    const shard = split.shards.find(({ start }) => start === 'm');
    assert.ok(shard !== undefined);
    const id = String(shard.id);
    const moved = await run('shard', 'move', id, '5', '1', '4');
    assert.equal(moved.code, 0, moved.stderr);
    assertGolden('pinned shard', cellsOf(moved.stdout, new RegExp(`^${id} +m +1, 4, 5 `)).at(-1) ?? '');
    // A repeated node counts once. The move is refused, because the shard would have one replica instead of 3.
    const duplicateNodes = await run('shard', 'move', id, '4', '4');
    assert.equal(duplicateNodes.code, 1);
    assertMentions(duplicateNodes.stderr, 'ERAFT_NEEDS_FORCE', '--force');
    assertGolden('move to one node', maskNumbers(duplicateNodes.stderr));
    const [endpoint = ''] = supervisor.endpoints.split(',');
    const moveOverHttp = async (query: string) => {
      const url = `http://${endpoint}/v1/cluster/shards?op=move&id=${id}&${query}`;
      const response = await fetch(url, { method: 'POST' });
      return [response.status, await response.text()] as const;
    };
    const [status, errorBody] = await moveOverHttp('nodes=4,4');
    assert.equal(status, 409, errorBody);
    assertGolden('move to one node over HTTP', maskNumbers(errorBody));
    assert.equal((await moveOverHttp('nodes=4&force=true&timeout=60000'))[0], 200);
    const forcedMove = await run('shard', 'move', id, '4', '--force');
    assertMentions(lastLine(forcedMove.stderr), id, 4);
    assertGolden('forced move to one node', maskNumbers(lastLine(forcedMove.stderr)));
    const leadResult = await run('shard', 'lead', id, '4');
    assertGolden(
      'pinned shard with a chosen leader',
      cellsOf(leadResult.stdout, new RegExp(`^${id} +m `)).at(-1) ?? '',
    );
    const released = await json<ShardList>('shard', 'release', id);
    assert.equal(released.shards.find((candidate) => candidate.id === shard.id)?.pinned, false);
    const before = await json<ShardList>('shard', 'list', '--at', String(split.number));
    assert.equal(before.number, split.number);
  });

  test('moving a shard to an unknown node, or releasing an unknown shard, fails with exit code 1', async () => {
    const unknownNode = await run('shard', 'move', '2', '9', '--force');
    assert.equal(unknownNode.code, 1);
    assertMentions(unknownNode.stderr, 9);
    assertGolden('move to an unknown node', unknownNode.stderr);
    assert.equal((await run('shard', 'release', '99')).code, 1);
  });

  test('the replica count can be raised and lowered', async () => {
    const raised = await run('cluster', 'set', 'replicas', '5');
    assert.equal(raised.code, 0, raised.stderr);
    assertMentions(firstLine(raised.stdout), 5);
    assertGolden('layout heading', maskNumbers(firstLine(raised.stdout)));
    const lowered = await run('cluster', 'set', 'replicas', '3', '--force');
    assert.equal(lowered.code, 0, lowered.stderr);
  });

  test('after a node is removed, no shard has a replica on it', async () => {
    const removed = await run('node', 'remove', '5', '--force');
    assert.equal(removed.code, 0, removed.stderr);
    const { shards } = await json<ShardList>('shard', 'list');
    // The four initial shards, and one from the split in an earlier test.
    assert.equal(shards.length, 5);
    for (const { nodes, learners } of shards) assert.ok(![...nodes, ...learners].includes(5));
  });
});

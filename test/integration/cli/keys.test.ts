// Tests range deletion, counts, TTLs, pages and transactions. The commands run in this process, without a terminal.
import assert from 'node:assert/strict';
import { PassThrough, Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { EXIT } from '../../../ts/cli/exit.js';
import { runProgram } from '../../../ts/cli/program.js';
import { serveStore } from './session.js';

const { kv, env } = await serveStore();

async function run(line: string, input = '') {
  const [stdout, stderr] = [new PassThrough(), new PassThrough()];
  const stdin = Readable.from([Buffer.from(input)]);
  const code = await runProgram(line.split(' '), { stdin, stdout, stderr, environment: { ...env, TERM: 'xterm' } });
  return { code, stdout: await text(stdout.end()), stderr: await text(stderr.end()) };
}

async function json(line: string, input?: string) {
  const { code, stdout, stderr } = await run(`${line} --json`, input);
  assert.equal(code, EXIT.ok, stderr);
  return JSON.parse(stdout);
}

test('count and delete select the same keys, and report their number', async () => {
  for (const key of ['a', 'b/1', 'b/2', 'c', 'd', 'e']) await kv.put(key, '');
  assert.equal((await run('count')).stdout, '6\n');
  for (const [range, count] of Object.entries({ '--prefix b/': 2, '--from c --to d': 1, '--hex-key --prefix 64': 1 })) {
    assert.deepEqual(await json(`count ${range} --snapshot`), { count });
    assert.equal((await json(`delete ${range} --yes`)).count, count);
  }
  assert.deepEqual([(await json('del a')).count, (await json('del a')).count], [1, 0]);
  assert.equal((await json('delete --all -y')).count, 1);
});

test('a wrong command line exits with 2, names the remedy, and changes nothing', async () => {
  await kv.put('k', 'v');
  const before = await kv.getEntry('k');
  const remedies = {
    'del --prefix k': '--yes',
    'del --all': '--yes',
    'del --yes': '--all',
    'del --yes --prefix=': '--all',
    'del --yes --from=': '--all',
    'del --yes --from --json': '--hex-key',
    'del --yes --all --prefix x': '--all',
    'del k --prefix --yes': '--prefix PREFIX',
    'del k l': '--from',
    'get k --prefix': 'eraft scan',
    'get --prefix k': 'eraft scan',
    'set k w EX 60': '--ttl-ms',
    'set k w --keep-ttl --ttl-ms 5': '--keep-ttl',
    'ttl k 60': '60s',
    'ttl k 0s': 'never',
    'ttl k -1': 'never',
    'EXPIRE k 60': 'eraft ttl',
    '-h host set k w': '-e HOST:PORT',
    'txn {"ops":[{"delete":"k"},{"put":"k"}]}': 'ops[1]',
    txn: '--file',
    'lock name true': 'NAME -- COMMAND',
    'lock -- sh script': 'NAME -- COMMAND',
    'lock name --ttl 5 -- true': '--ttl-ms',
    'scan --cursor nonsense': 'cursor',
    'bench put --read-percent 50': 'mixed',
  };
  for (const [line, remedy] of Object.entries(remedies)) {
    const { code, stdout, stderr } = await run(line, 'y\n');
    assert.deepEqual([code, stdout, stderr.includes(remedy)], [EXIT.usage, '', true], `${line}: ${stderr}`);
  }
  assert.deepEqual(await kv.getEntry('k'), before);
});

test('an alias takes its value literally, also in upper case and after connection options', async () => {
  await run(`-e ${env.ERAFT_ENDPOINTS} SET note --file=/etc/passwd`);
  assert.equal(await kv.get('note'), '--file=/etc/passwd');
  assert.equal((await run('incr n -3')).stdout, '-3\n');
  assert.equal((await run('--timeout-ms 60000 node list')).code, EXIT.ok);
});

test('a TTL can be set, read, kept and removed', async () => {
  for (const line of ['ttl t', 'ttl t 1h']) assert.equal((await run(line)).code, EXIT.conditionNotMet);
  await kv.put('t', '1');
  assert.equal((await run('ttl t')).stdout, 'never\n');
  assert.equal((await run('ttl t 2h')).stdout, '7200000ms\n');
  await json('put t 2 --keep-ttl');
  await json('cas t 3 --if-value 2 --keep-ttl');
  for (const line of ['ttl t', 'get t', 'scan --prefix t', 'scan --prefix t --keys-only'])
    assert.equal(Math.round((await json(line)).ttlMs / 3_600_000), 2, line);
  assert.deepEqual(await json('ttl t never'), { ttlMs: null });
  assert.ok(!('ttlMs' in (await json('get t'))));
});

test('a cursor continues a scan, and the last page has none', async () => {
  for (const key of ['p/1', 'p/2', 'p/3']) await kv.put(key, 'v');
  const scan = 'scan --prefix p/ --limit 2';
  const { entries, cursor } = await json(`${scan} --page`);
  assert.equal(entries.length, 2);
  assert.ok((await run(`${scan} --page`)).stderr.includes(cursor));
  assert.deepEqual(await run(`${scan} --cursor ${cursor}`), { code: 0, stdout: 'p/3\tv\n', stderr: '' });
});

test('increment leaves the value unchanged if the result would be outside --min and --max', async () => {
  assert.equal((await json('increment stock 2 --min 0 --max 2')).value, 2);
  assert.match((await run('increment stock --max 2')).stderr, /ERAFT_OUT_OF_RANGE/);
  assert.equal((await run('increment stock --min 3 --max 2')).code, EXIT.usage);
  assert.equal(await kv.get('stock'), '2');
});

test('txn prints the result of each operation, or the same failed conditions as the HTTP API', async () => {
  const ops = [{ put: 'x', value: { base64: '/w==' } }, { increment: 'y', by: 2 }, { delete: 'z' }];
  const body = JSON.stringify({ when: [{ key: 'x', exists: false }], ops });
  assert.deepEqual((await json('txn', body)).results, [{}, { value: 2 }, { deleted: false }]);
  const { code, stdout } = await run(`txn ${body} --json`);
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(`http://${env.ERAFT_ENDPOINTS}/v1/transact`, { method: 'POST', body, headers });
  assert.deepEqual(JSON.parse(stdout).failed, JSON.parse(await response.text()).failed);
  assert.deepEqual([code, await kv.get('y')], [EXIT.conditionNotMet, '2']);
});

test('bench counts reads of missing keys, and none after a fill', async () => {
  const flags = '--keys 20 --rate 50 --duration 1 --warmup 0 --connections 1';
  assert.ok((await json(`bench ycsb-e ${flags} --no-fill`)).misses > 0);
  const filled = await Promise.all(
    ['ycsb-e', 'ycsb-f'].map((workload) => json(`bench ${workload} ${flags} --prefix ${workload}/`)),
  );
  for (const { misses, interrupted } of filled) assert.deepEqual([misses, interrupted], [0, false]);
});

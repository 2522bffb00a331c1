// Tests the parts of the bench:etcd benchmark that need neither etcd nor a cluster. The benchmark compares eraft with
// etcd. `uws` (uWebSockets.js) and `ws` (node:http with the ws package) are eraft's two HTTP backends. The workload
// `put-steady` writes at a fixed low rate, and `get-linearizable-1m` reads from a store with a million keys.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseToolOutput, toolArguments } from '../../bench/etcd/etcd-tool.js';
import { encodeGrpcMessage } from '../../bench/etcd/grpc-caller.js';
import { main } from '../../bench/etcd/main.js';
import { buildEtcdRow, renderIdle, renderRows } from '../../bench/etcd/table.js';
import { buildScenarios, type Scenario, WORKLOADS } from '../../bench/etcd/workloads.js';
import { BenchError, UsageError } from '../../bench/lib/errors.js';
import { goldenFile } from '../support/golden.js';

const assertGolden = goldenFile(import.meta.url);

const TOOL_OUTPUT = `bench with linearizable range

Summary:
  Total:\t2.5 secs.
  Slowest:\t0.0213 secs.
  Fastest:\t8.1e-05 secs.
  Average:\t0.0012 secs.
  Stddev:\t0.001 secs.
  Requests/sec:\t33238.25

Response time histogram:
  0.0001 [1]\t|
  0.0022 [81000]\t|∎∎∎∎∎∎∎∎

Latency distribution:
  10% in 0.0005 secs.
  50% in 9.5e-05 secs.
  99% in 0.0632 secs.
  99.9% in 0.0801 secs.
`;

test("throughput, duration and latencies are parsed from the output of etcd's benchmark tool", () => {
  assert.deepEqual(parseToolOutput(TOOL_OUTPUT), { opsPerSecond: 33238.25, seconds: 2.5, p50Ms: 0.095, p99Ms: 63.2 });
});

test('tool output that reports errors or has an unknown format is rejected', () => {
  const failed = `${TOOL_OUTPUT}\nError distribution:\n  [12]\tetcdserver: request timed out\n`;
  assert.throws(() => parseToolOutput(failed), /request timed out/);
  assert.throws(() => parseToolOutput(TOOL_OUTPUT.replace('Requests/sec', 'Ops/sec')), BenchError);
  assert.throws(() => parseToolOutput(''), BenchError);
});

test('there is one row per workload and concurrency, and the workload with the large store comes last', () => {
  const names = buildScenarios(WORKLOADS).map(
    ({ workload, inFlight, connections }) => `${workload} ${inFlight}/${connections}`,
  );
  assert.deepEqual(names, [
    'put 1/1',
    'put 8/8',
    'put 64/64',
    'put 1000/100',
    'put-steady 8/8',
    'get-linearizable 1/1',
    'get-linearizable 64/64',
    'get-linearizable 1000/100',
    'get-stale 1/1',
    'get-stale 1000/100',
    'get-linearizable-1m 1000/100',
  ]);
  assert.deepEqual(
    // The second argument keeps only the scenarios with that many requests in flight.
    buildScenarios(['put'], [8]).map(({ inFlight }) => inFlight),
    [8],
  );
  assert.throws(() => buildScenarios(['get-stale'], [8]), UsageError);
});

const SCENARIO: Scenario = { workload: 'put', inFlight: 1000, connections: 100, keys: 100_000 };

test("each workload maps to the matching arguments of etcd's benchmark tool", () => {
  assert.deepEqual(toolArguments(SCENARIO), ['put', '--key-size=8', '--val-size=256', '--key-space-size=100000']);
  assert.equal(toolArguments({ ...SCENARIO, workload: 'put-steady', rate: 500 }).at(-1), '--rate=500');
  assert.equal(toolArguments({ ...SCENARIO, workload: 'get-stale' }).at(-1), '--consistency=s');
  assert.equal(toolArguments({ ...SCENARIO, workload: 'get-linearizable-1m' }).at(-1), '--consistency=l');
});

const metricsAt = (opsPerSecond: number) => ({ opsPerSecond, p50Ms: 8, p99Ms: 20, cpuMicrosPerOp: 10 });
const measuredAt = (opsPerSecond: number) => ({ median: metricsAt(opsPerSecond), rounds: [metricsAt(opsPerSecond)] });

test('a row has the results of both systems and the ratio of eraft to etcd', () => {
  const row = buildEtcdRow(SCENARIO, { eraft: measuredAt(120_000), etcd: measuredAt(15_000) });
  assert.equal(row.ratios.opsPerSecond, 8);
  assert.equal(row.eraft.opsPerSecond, 120_000);
  assert.ok(!('eraftOnUws' in row));
  assert.match(renderRows([row], 'uws'), /^ {21}eraft \/ etcd {4}8\.00× {3}1\.00× /m);
});

test('with the ws backend, a row also compares it with uWebSockets.js', () => {
  const row = buildEtcdRow(SCENARIO, {
    eraft: measuredAt(90_000),
    eraftOnUws: measuredAt(120_000),
    etcd: measuredAt(15_000),
  });
  assert.equal(row.ratiosToUws?.opsPerSecond, 0.75);
  const text = renderRows([row], 'ws');
  assertGolden('row with both servers', text);
});

test('the idle report shows the memory of each process and their total CPU share', () => {
  const text = renderIdle({ eraft: { privateBytes: [81_420_288, 77_651_968], cpuCores: 0.044 } });
  assertGolden('idle processes', text);
});

test('a gRPC message has a header and numbered fields, with a multi-byte length for a long field', () => {
  // Fields 1 and 2 hold bytes, and field 7 is the boolean true. Their protobuf tags are 0x0a, 0x12 and 0x38.
  const message = encodeGrpcMessage(
    [
      [1, Buffer.from('key')],
      [2, Buffer.alloc(300, 7)],
    ],
    [7],
  );
  // The 5-byte header is a compression flag and the body's length.
  assert.equal(message.readUInt8(0), 0);
  assert.equal(message.readUInt32BE(1), message.length - 5);
  // 0xac 0x02 is the length 300 as a varint, and the 7 after it is the first byte of field 2.
  assert.deepEqual([...message.subarray(5, 14)], [0x0a, 3, ...Buffer.from('key'), 0x12, 0xac, 0x02, 7]);
  assert.deepEqual([...message.subarray(-2)], [0x38, 1]);
});

test('invalid options exit with code 2 before any process is started', async () => {
  const originalWrite = process.stderr.write;
  process.stderr.write = () => true;
  try {
    for (const argv of [
      ['--server', 'http'],
      ['--in-flight', '7'],
      ['--etcd', 'x'],
      ['--only', 'puts'],
      ['--rounds', '-1'],
    ])
      assert.equal(await main(argv), 2, argv.join(' '));
  } finally {
    process.stderr.write = originalWrite;
  }
});

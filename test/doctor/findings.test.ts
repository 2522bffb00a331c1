// Tests each finding of the doctor, by changing one aspect of a healthy cluster's status.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Diagnosis, diagnose, EMPTY_STATUS } from '../../ts/doctor/diagnose.js';
import { appendTrendPoints, type TrendPoint, computeTrendPoint } from '../../ts/doctor/trend.js';
import type { ClusterStatus, NodeStatus, ShardStatus } from '../../ts/proto/status.js';
import type { Vitals } from '../../ts/proto/vitals.js';
import { listFiles, readText } from '../support/sources.js';

const VITALS: Vitals = {
  ...{ timeMs: 0, startedMs: 0, uptimeMs: 0, writes: 0, reads: 0, elections: 0, receiving: false, lags: [] },
  ...{ syncMs: 1, syncs: 100, syncPendingMs: 0, writeSeconds: { bounds: [0.001, 0.002], counts: [0, 0, 0] } },
};

function cluster(...changes: Partial<NodeStatus>[]): ClusterStatus {
  const nodes = [1, 2, 3].map((id): NodeStatus => {
    return {
      id,
      address: `127.0.0.${id}:1`,
      reachable: true,
      role: 'follower',
      version: '1',
      vitals: VITALS,
      ...changes[id - 1],
    };
  });
  return { clusterId: 'c', leader: 3, nodes };
}

const of = (...changes: Partial<NodeStatus>[]) => diagnose(cluster(...changes));
const vitals = (more: Partial<Vitals>) => ({ vitals: { ...VITALS, ...more } });
const peer = (more: object) => ({ peers: [{ id: 1, address: '127.0.0.1:2', connected: false, uid: null, ...more }] });
const tls = (days: number, more = {}) => ({
  tls: {
    name: '',
    expiresAt: new Date(days * 86_400_000).toISOString(),
    optional: false,
    plainConnections: 0,
    ...more,
  },
});
const shard = (more: Partial<ShardStatus>, ...changes: Partial<NodeStatus>[]) =>
  diagnose({
    ...cluster(...changes),
    shards: [{ id: 2, start: '', end: null, nodes: [1, 2, 3], learners: [], leader: 1, bytes: 0, ...more }],
  });
const AWAY = { reachable: false, role: 'unreachable' } as const;
const FULL = { diskFull: true };
const RESTLESS = vitals({ elections: 9 });
const GOOD = tls(300);

/** Each case has the expected result (the overall state, then the finding codes in order) and the actual diagnosis. */
const CASES: readonly (readonly [string, Diagnosis])[] = [
  ['ok', of()],
  ['ok', of(GOOD, GOOD, GOOD)],
  ['ok', of(RESTLESS, vitals({ syncMs: 90, syncs: 2 }), { problem: '5 % are here', ...vitals({ receiving: true }) })],
  ['critical no-answer', diagnose(EMPTY_STATUS, [{ address: 'h:1', failure: 'no' }])],
  ['critical not-formed node-away', diagnose({ ...cluster(AWAY, { role: 'blank' }), clusterId: '' })],
  ['critical no-majority node-away node-troubled', of(AWAY, { role: 'failed' })],
  ['warning node-away node-away few-voters', diagnose({ ...cluster(AWAY, AWAY), learners: [1, 2] })],
  ['critical no-leader node-away', shard({}, AWAY)],
  ['critical shards-down node-away', shard({ nodes: [1, 2] }, AWAY)],
  ['ok shards-moving', shard({ nodes: [1], learners: [2] })],
  ['warning elections', of(RESTLESS, RESTLESS, RESTLESS)],
  ['warning node-refused', of(AWAY, peer({ refused: 'no' }))],
  ['warning node-behind', of(vitals({ lags: [{ shard: 1, node: 2, entries: 5_000, snapshot: false }] }))],
  ['warning disk-full', of(FULL)],
  ['critical disk-full node-away', of(FULL, AWAY)],
  ['critical disk-stalled', of(vitals({ syncPendingMs: 3_000 }))],
  ['warning disk-slow disk-low', of(vitals({ syncMs: 40, disk: { freeBytes: 1e8, bytes: 1e11 } }))],
  ['warning clock-off', of({}, { clockAheadMs: 9_000 }, { clockAheadMs: 9_001 })],
  [
    'warning files-used-up file-limit-low',
    of(vitals({ files: { open: 75e3, max: 1e5 } }), vitals({ files: { open: 9, max: 1024 } })),
  ],
  ['critical auth-partial', of({ auth: true })],
  ['ok', of({ auth: true }, { auth: true }, { address: '' })],
  ['critical tls-failed', diagnose(EMPTY_STATUS, [{ address: 'h:1', failure: 'no', isTlsFailure: true }])],
  ['critical tls-failed', diagnose(cluster(), [{ address: '127.0.0.1:1', failure: 'no', isTlsFailure: true }])],
  ['warning node-troubled', of({ role: 'unknown' }, peer({ refused: 'no' }))],
  ['ok versions-differ', of({ version: '2' })],
  ['warning link-broken', of({}, peer({}), peer({}))],
  ['ok tls-off address-local', of({ address: 'h1:1' }, peer({ address: 'h1:2', connected: true }), { address: '' })],
  ['warning address-wrong', of({ address: '127.0.0.2:1' })],
  [
    'warning address-wrong endpoint-silent',
    diagnose(
      cluster(),
      ['127.0.0.1:1', 'x:1'].map((address) => ({ address, failure: 'no' })),
    ),
  ],
  ['critical other-cluster', diagnose(cluster(), [{ address: 'x:1', status: { ...cluster(), clusterId: 'd' } }])],
  ['critical certificate-expiry', of(tls(-1), GOOD, GOOD)],
  ['warning certificate-expiry certificate-not-taken tls-partial', of(tls(10), tls(300, { problem: 'no' }))],
];

for (const [expected, { state, findings }] of CASES) {
  test(`the diagnosis of the matching status is "${expected}"`, () => {
    assert.equal([state, ...findings.map(({ code }) => code)].join(' '), expected);
    assert.doesNotMatch(JSON.stringify(findings), /undefined|NaN|""/);
  });
}

test('every finding code has a test case and a row in docs/doctor.md', () => {
  const codesIn = (text: string, pattern: RegExp) => new Set([...text.matchAll(pattern)].map(([, code]) => code));
  const all = codesIn(listFiles('ts/doctor', ['.ts']).map(readText).join(), /code: '(.+)'/g);
  assert.deepEqual(new Set(CASES.flatMap(([expected]) => expected.split(' ').slice(1))), all);
  assert.deepEqual(codesIn(readText('docs/doctor.md'), /^\| \w* ?\| `([a-z-]+)` \|/gm), all);
});

test('a trend point sums the rates of all nodes, except a node that has restarted', () => {
  const busy = vitals({ uptimeMs: 2_000, writes: 100, writeSeconds: { bounds: [0.001, 0.002], counts: [0, 100, 0] } });
  const point = computeTrendPoint(
    0,
    cluster({}, {}, busy).nodes,
    cluster(busy, busy, vitals({ startedMs: 1, uptimeMs: 3_000 })).nodes,
  );
  assert.deepEqual(
    [point.writesPerSecond, point.readsPerSecond, point.writeMsP50, point.writeMsP99],
    [100, 0, 1.5, 1.99],
  );
});

test('the trend keeps one hour of points, and stays ordered when the clock is set back', () => {
  let points: readonly TrendPoint[] = [];
  const add = (seconds: number): void => {
    points = appendTrendPoints(points, [computeTrendPoint(seconds * 1000, [], cluster().nodes)]);
  };
  for (let seconds = 0; seconds <= 7_200; seconds += 5) add(seconds);
  assert.equal(points.length, 721);
  add(3_607);
  assert.deepEqual(
    points.map(({ timeMs }) => timeMs / 1000),
    [3_600, 3_605, 3_607],
  );
});

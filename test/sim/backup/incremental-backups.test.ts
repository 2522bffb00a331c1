// Compares the restore of a chain (a full backup and incremental ones) with that of a full backup from the same restore
// point. The cluster runs in virtual time. A restore needs real files.
import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import type { Backups } from '../../../ts/backup/service/backups.js';
import type { ByteStream } from '../../../ts/backup/service/capture.js';
import { KiB, LIMITS, MiB } from '../../../ts/base/limits.js';
import { BUILD } from '../../../ts/base/version.js';
import { computeBootstrapId } from '../../../ts/kv/bootstrap-id.js';
import { KvNode } from '../../../ts/kv/kv-node.js';
import { encodeGroupConf, initialConf } from '../../../ts/proto/group-conf.js';
import { IdempotentWriter } from '../../../ts/server/http/idempotent-writer.js';
import { DEFAULT_SERVER_LIMITS } from '../../../ts/server/limits.js';
import { ProcessClock } from '../../../ts/simulation/virtual-clock.js';
import {
  inspectBackup,
  inspectFiles,
  type RestoreChainOptions,
  restoreDataDir,
  verifyChain,
} from '../../../ts/storage/offline-tools.js';
import { readSnapshotRows } from '../../simulation/backup-file.js';
import { withTempDir } from '../../support/directories.js';
import {
  countReadSnapshots,
  countSnapshotSteps,
  localClientOn,
  openThreeShards,
  repeatUntilStopped,
} from '../../support/simulated/cross-shard-snapshots.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

const STORAGE = { segmentBytes: 256 * KiB, tailBytes: 64 * KiB, cacheBytes: 1 * MiB, memtableBytes: 4 * MiB };
/** Long enough that no key expires while a restored node is running. */
const LONG_TTL_MS = 3_600_000;
/** The first byte of a row's key. */
const [GROUP, DATA, TIMER, PAGE] = ['\x02', '\x03', '\x04', '\x06'];
/** The key prefixes of a group's sessions, its idempotency table, the entries of that table, and its users. */
const [SESSION, IDEMPOTENCY, IDEMPOTENCY_ENTRY, USERS] = [`${GROUP}h`, `${GROUP}i`, `${GROUP}ie`, `${GROUP}users`];
/** The first byte of a data row's value, in hexadecimal, if the key has a TTL. */
const VERSION_WITH_TTL = '02';

async function collect(stream: ByteStream): Promise<Buffer> {
  const pieces = [];
  for await (const piece of stream) pieces.push(piece);
  return Buffer.concat(pieces);
}

/** Saves both kinds of backup at each restore point. */
class Chain {
  readonly fulls: string[] = [];
  readonly increments: string[] = [];
  /** The change log positions of the last restore point. */
  positions = '';
  readonly #harness: ShardedHarness;
  readonly #path: string;

  constructor(harness: ShardedHarness, path: string) {
    this.#harness = harness;
    this.#path = path;
  }

  /** Makes a restore point through `node`, and returns its time. */
  async addPoint(node = 1): Promise<number> {
    const harness = this.#harness;
    const capture = await harness.runUntilDone(
      (harness.sim.kvNode(node).service.backups as Backups).source.capture(() => true),
    );
    const save = async (kind: string, stream: ByteStream): Promise<string> => {
      const file = `${this.#path}-${this.fulls.length}.${kind}`;
      writeFileSync(file, await harness.runUntilDone(collect(stream)));
      return file;
    };
    try {
      if (this.fulls.length > 0) this.increments.push(await save('changes', capture.streamChanges(this.positions)));
      this.fulls.push(await save('full', capture.streamFull()));
      this.positions = capture.positions;
      return capture.timeMs;
    } finally {
      capture.release();
    }
  }

  /** Asserts that the chain between two points restores the rows of the full backup at `to`, and returns them. */
  async assertEqualsFull(from: number, to: number): Promise<Map<string, string>> {
    const increments = this.increments.slice(from, to);
    const rows = await restoredRows(this.fulls[from] ?? '', { increments });
    assert.deepEqual(comparable(rows), comparable(await restoredRows(this.fulls[to] ?? '')));
    for (const [key, value] of rows) {
      assert.ok(!key.startsWith(SESSION), 'a session has survived');
      const hasTtl = key.startsWith(DATA) && value.startsWith(VERSION_WITH_TTL);
      assert.ok(!hasTtl || rows.has(TIMER + key.slice(1)), `${key} has no timer`);
    }
    return rows;
  }
}

function comparable(rows: Map<string, string>): [string, string][] {
  return [...rows].filter(([key]) => [DATA, PAGE, IDEMPOTENCY, USERS].some((prefix) => key.startsWith(prefix)));
}

function restore(full: string, dir: string, options: RestoreChainOptions): Promise<void> {
  const conf = encodeGroupConf(initialConf([1], BUILD.levels.at(-1) ?? BUILD.levels[0]));
  return restoreDataDir(
    full,
    conf,
    { ...STORAGE, dir, nodeId: 1, bootstrapId: computeBootstrapId('eraft', [1]) },
    /* keepRemainingTtls */ true,
    options,
  );
}

async function restoredRows(full: string, options: RestoreChainOptions = {}): Promise<Map<string, string>> {
  let rows = new Map<string, string>();
  await withTempDir(async (dir) => {
    await restore(full, dir, options);
    await using node = await KvNode.open({ dir, storage: STORAGE });
    await node.ready();
    rows = readSnapshotRows(await collect(node.service.backup(() => true)));
  });
  return rows;
}

function randomWrite(harness: ShardedHarness): Promise<unknown> {
  const kv = harness.textKv;
  const letter = (): string => 'abcdefgh'.charAt(harness.randomInt(8));
  const key = (): string => `${letter()}${harness.randomInt(12)}`;
  const [value, ttlMs] = [letter().repeat(harness.randomInt(6_000)), LONG_TTL_MS + harness.randomInt(100_000)];
  const writes = [
    () => kv.put(key(), value),
    () => kv.put(key(), value, { ttlMs }),
    () => kv.touch(key(), ttlMs),
    () => kv.append(key(), 'more'),
    () => kv.delete(key()),
    () => kv.deleteRange({ prefix: `${letter()}1` }),
    () => kv.transact([{ put: key(), value, ttlMs }, { delete: key() }, { increment: `${letter()}n`, by: 1 }]),
  ];
  return writes[harness.randomInt(writes.length)]?.() ?? Promise.resolve();
}

test('a chain equals a full backup under random writes, splits, restarts and a new node', () =>
  withTempDir(async (root) => {
    await using harness = await ShardedHarness.open({ seed: 4401, nodes: 3, splits: '' });
    const chain = new Chain(harness, join(root, 'chain'));
    const split = async (keys: string): Promise<void> => {
      for (const key of keys) await harness.runUntilDone(harness.cluster.split(key, { force: true }));
    };
    const steps = [
      () => split(''),
      () => split(''),
      () => split('eg'),
      () => harness.crash(1).then(() => harness.start(1)),
      () => split('cbd'),
      () => harness.addNode(),
    ];
    const stops = [1, 2].map(() =>
      repeatUntilStopped(harness, () => randomWrite(harness).then(() => harness.sleep(20))),
    );
    for (const [i, step] of steps.entries()) {
      await step();
      await harness.runFor(200);
      await chain.addPoint(1 + (i % 3));
    }
    for (const stop of stops) await stop();
    await harness.removeNodes(2);
    await chain.addPoint(4);
    for (const to of [1, 2, 4, 6]) assert.ok((await chain.assertEqualsFull(0, to)).size > 5);
    await chain.assertEqualsFull(3, 5);
  }));

test('a chain replays the page edits of collections, across a split and reclamation', () =>
  withTempDir(async (root) => {
    await using harness = await ShardedHarness.open({ seed: 4501, nodes: 1, splits: '' });
    const kv = harness.textKv;
    const chain = new Chain(harness, join(root, 'chain'));
    const text = (): string => `${harness.randomInt(200)}`.repeat(40);
    const writeAll = () => [
      harness.client.redis('HSET', 'hash', text(), text(), text(), text()),
      harness.client.redis('HDEL', 'hash', text()),
      harness.client.redis('ZADD', 'zset', harness.randomInt(100), text()),
      harness.client.redis('RPUSH', 'list', text(), text()),
      harness.client.redis('LPOP', 'list'),
    ];
    const steps: (() => Promise<unknown>)[] = [
      () => kv.touch('hash', LONG_TTL_MS),
      () => harness.cluster.split('m', { force: true }),
      () => kv.delete('list'),
      () => harness.client.redis('RENAME', 'zset', 'renamed'),
      () => kv.touch('renamed', LONG_TTL_MS),
    ];
    for (const step of steps) {
      await harness.runUntilDone(Promise.all(Array.from({ length: 80 }, writeAll).flat()));
      await harness.runUntilDone(step());
      // A restored node would reclaim unreferenced pages in real time, so none may be left.
      await harness.runFor(5_000);
      await chain.addPoint();
    }
    for (const to of [2, 4]) {
      const rows = await chain.assertEqualsFull(0, to);
      assert.ok([...rows.keys()].filter((key) => key.startsWith(PAGE)).length > 50);
    }
  }));

test('a chain has the committed writes to keys that are still locked', () =>
  withTempDir(async (root) => {
    await using harness = await openThreeShards(4402);
    const chain = new Chain(harness, join(root, 'chain'));
    const kv = localClientOn(harness, 3);
    await harness.runUntilDone(kv.get('1')); // Loads the shard map.
    await chain.addPoint();
    const value = 'x'.repeat(700_000);
    // Drops the resolve step, which carries only the participant's own writes, so that its keys stay locked.
    harness.sim.hub.faultModel = (_from, to, frame) => {
      const bytes = Buffer.from(frame);
      const isResolve = to === 1 && bytes.includes(value.slice(0, 999)) && !bytes.includes('on node 3');
      return { delays: isResolve ? [] : [0.2], inOrder: true };
    };
    await harness.runUntilDone(
      kv.transact([{ delete: '1' }, { put: '1c', value, ttlMs: LONG_TTL_MS }, { put: '3', value: 'on node 3' }]),
    );
    const resolveCount = countSnapshotSteps(harness, 'resolve');
    await chain.addPoint(3);
    assert.ok(resolveCount() > 0);
    harness.sim.hub.faultModel = () => ({ delays: [0.2], inOrder: true });
    await harness.runUntilDone(kv.append('1c', 'y'));
    await chain.addPoint();
    for (const to of [1, 2]) await chain.assertEqualsFull(0, to);
    await harness.runFor(10);
    assert.equal(countReadSnapshots(harness), 0);
  }));

test('a chain follows expiry, lock renewals, idempotency keys and users', () =>
  withTempDir(async (root) => {
    await using harness = await ShardedHarness.open({ seed: 4403, nodes: 1, splits: 'm' });
    const { sim, textKv: kv } = harness;
    const chain = new Chain(harness, join(root, 'chain'));
    const limits = { ...DEFAULT_SERVER_LIMITS, idempotencyRetentionMs: 15_000 };
    const writer = new IdempotentWriter(sim.kvNode(1).service, limits, new ProcessClock(sim.time));
    const write = { operations: [{ increment: 'count', by: 1 }], when: [] };
    await harness.runUntilDone(kv.put('brief', '', { ttlMs: 5_000 }));
    const lock = await harness.runUntilDone(kv.lock('lock', { ttlMs: 60_000 }));
    for (const user of ['ann', 'bob', 'eve', 'ann']) {
      await harness.runUntilDone(writer.write({ user, key: 'key', endpoint: 'POST /v1/transact' }, write, 20_000));
      await chain.addPoint();
      await harness.runFor(10_000);
    }
    await harness.runUntilDone(harness.client.users.add('ann', {}));
    await chain.addPoint();
    await harness.runUntilDone(lock.release());
    const rows = await chain.assertEqualsFull(0, 4);
    const has = (found: Map<string, string>) => ['brief', 'count', 'lock'].filter((key) => found.has(DATA + key));
    assert.deepEqual(has(rows), ['count', 'lock']);
    assert.ok(rows.has(USERS));
    assert.equal([...rows.keys()].filter((key) => key.startsWith(IDEMPOTENCY_ENTRY)).length, 2);
    assert.deepEqual(has(await restoredRows(chain.fulls[0] ?? '', { increments: chain.increments, dropLocks: true })), [
      'count',
    ]);
  }));

test('only nodes that restore the same chain get the same bootstrap id', () =>
  withTempDir(async (root) => {
    await using harness = await ShardedHarness.open({ seed: 4407, nodes: 1, splits: '' });
    const chain = new Chain(harness, join(root, 'chain'));
    for (let i = 0; i < 3; i++) await chain.addPoint();
    const ids = [];
    for (const [i, from] of [0, 0, 1].entries()) {
      const dir = join(root, `node-${i}`);
      await restore(chain.fulls[from] ?? '', dir, { increments: chain.increments.slice(from) });
      const inspected = await inspectFiles(dir);
      ids.push('nodeId' in inspected && inspected.bootstrapId);
    }
    assert.equal(ids[0], ids[1]);
    assert.notEqual(ids[0], ids[2]);
  }));

test('a broken chain is refused before anything is written', () =>
  withTempDir(async (root) => {
    await using harness = await ShardedHarness.open({ seed: 4404, nodes: 1, splits: 'm' });
    await using other = await ShardedHarness.open({ seed: 4405, nodes: 1, splits: 'm' });
    const [chain, foreign] = [new Chain(harness, join(root, 'chain')), new Chain(other, join(root, 'foreign'))];
    let timeMs = 0;
    for (const key of 'abc') {
      await harness.runUntilDone(harness.textKv.put(key, key));
      timeMs = await chain.addPoint();
      await foreign.addPoint();
    }
    const [[full = '', , lastFull = ''], [first = '', second = '']] = [chain.fulls, chain.increments];
    await verifyChain(full, [first, second]);
    for (const file of [second, lastFull]) assert.equal((await inspectBackup(file)).snapshots[0]?.createdAtMs, timeMs);
    const [bytes, dir, edited] = [readFileSync(first), join(root, 'data'), join(root, 'edited')];
    const assertRefused = async (increments: string[], message: RegExp, base = full): Promise<void> => {
      await assert.rejects(verifyChain(base, increments), { code: 'ERAFT_DATA_DAMAGED', message });
      await assert.rejects(restore(base, dir, { increments }), { code: 'ERAFT_DATA_DAMAGED', message });
      assert.ok(!existsSync(dir));
    };
    for (const files of [[second], [second, first], [first, first]])
      await assertRefused(files, /missing or out of order/);
    await assertRefused(foreign.increments, /another cluster/);
    await assertRefused([lastFull], /not an incremental backup/);
    await assertRefused([], /needs the backups before it/, first);
    for (const [content, message] of [
      [bytes.subarray(0, -1), /damaged/],
      [bytes.map((byte, i) => (i === bytes.length - 50 ? ~byte : byte)), /damaged/],
      [bytes.subarray(0, bytes.lastIndexOf('ERAFTSNP')), /incomplete/],
      [bytes.subarray(bytes.indexOf('ERAFTSNP', 1)), /incomplete/],
    ] as const) {
      writeFileSync(edited, content);
      await assertRefused([edited], message);
    }
    for (chain.positions of [foreign.positions, '{'])
      await assert.rejects(chain.addPoint(), { code: 'ERAFT_HISTORY_LOST' });
  }));

test('captures keep a change log recording, and a longer pause is reported as lost history', () =>
  withTempDir(async (root) => {
    await using harness = await ShardedHarness.open({ seed: 4406, nodes: 1, splits: '' });
    const chain = new Chain(harness, join(root, 'chain'));
    const backupSource = (harness.sim.kvNode(1).service.backups as Backups).source;
    // A change log records for ten minutes after a capture. Log time advances by at most a minute per entry, so this
    // writes once a minute. With its key and header, each change has 1,000 bytes.
    const backlogAfterWriting = async (minutes: number): Promise<number> => {
      await chain.addPoint();
      for (let i = 0; i < minutes; i++) {
        harness.sim.run(60_000);
        await harness.runUntilDone(harness.textKv.put('k', 'v'.repeat(975)));
      }
      await harness.runFor(1_000);
      return await harness.runUntilDone(backupSource.pendingChangeBytes(chain.positions));
    };
    await chain.addPoint();
    harness.sim.run(120_000);
    await harness.runUntilDone(harness.textKv.put('k', ''));
    assert.equal(await backlogAfterWriting(9), 9_000);
    assert.equal(await backlogAfterWriting(11), LIMITS.changeLogBytesMax);
    await assert.rejects(chain.addPoint(), { code: 'ERAFT_HISTORY_LOST', message: /shard 1 no longer has/ });
  }));

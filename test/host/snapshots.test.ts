// SnapshotManager: creating and installing snapshots. Transfers are tested in snapshot-transfer.test.ts.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../ts/base/errors.js';
import { SILENT_LOGGER } from '../../ts/base/logger.js';
import { Applier } from '../../ts/host/log/applier.js';
import { DEFAULT_NODE_LIMITS } from '../../ts/host/options.js';
import { SnapshotManager } from '../../ts/host/snapshots/snapshots.js';
import { SnapshotTraffic } from '../../ts/host/snapshots/traffic.js';
import { CoalescingTimer } from '../../ts/host/tide.js';
import type { RaftNode } from '../../ts/raft/index.js';
import { ProcessClock, VirtualTime } from '../../ts/simulation/virtual-clock.js';
import type { StateMachine } from '../../ts/storage/index.js';
import type { Network } from '../../ts/transport/network.js';
import { diskWithSnapshot, emptyDisk, MemorySnapshots, type SnapshotDisk } from './memory-snapshots.js';

class Fixture {
  readonly clock = new ProcessClock(new VirtualTime());
  readonly runs: number[] = [];
  applied = 10;
  readonly told: string[] = [];
  readonly files: MemorySnapshots;
  readonly applier: Applier;
  readonly snapshots: SnapshotManager;

  constructor(disk: SnapshotDisk) {
    this.files = new MemorySnapshots(disk);
    const machine = {
      apply: (_: number, to: number) => this.runs.push(to) === 0,
      appliedIndex: () => this.applied,
    } as unknown as StateMachine;
    this.applier = new Applier(machine, 1, 10, DEFAULT_NODE_LIMITS, () => undefined, new CoalescingTimer(this.clock));
    const node = {
      term: 5,
      firstIndex: 1,
      onInstallFailed: (index: number) => this.told.push(`failed ${index}`),
      suffixStart: () => 0,
      progress: () => [],
      needsSnapshot: () => true,
    };
    const network = { connected: () => true, send: (to: number) => this.told.push(`offered to ${to}`) > 0 };
    this.snapshots = new SnapshotManager({
      group: 1,
      raft: node as unknown as RaftNode,
      applier: this.applier,
      files: this.files,
      network: network as unknown as Network,
      clock: this.clock,
      random: () => 0,
      logger: SILENT_LOGGER,
      limits: DEFAULT_NODE_LIMITS,
      snapshotTraffic: new SnapshotTraffic(1_000, this.clock.now()),
      requestNetworkFlush: () => undefined,
      fail: (error) => this.told.push(`fatal ${error.code}`),
      confIndex: () => 0,
      confForSnapshot: (conf) => conf,
      onInstalled: (info) => this.told.push(`installed ${info.index}`),
    });
  }

  /** Commits the entries up to `to` and requests that they are applied immediately. */
  apply(to: number): void {
    this.applier.allowUpTo(to, 100);
    this.applier.requestApply();
    this.applier.run(() => false);
  }

  turn(): void {
    this.files.run();
    this.applier.pollProgress(this.applied);
    this.snapshots.advance();
  }
}

test('an install waits for the apply batch in progress, and blocks later batches', () => {
  const f = new Fixture(diskWithSnapshot(40, 4, 3, 10));
  f.apply(12);
  f.snapshots.install({ index: 40, term: 4 });
  f.apply(15);
  f.turn();
  f.turn();
  assert.deepEqual([f.runs, f.files.installed], [[12], []]);
  f.applied = 12;
  f.turn();
  f.turn();
  assert.deepEqual([f.runs, f.files.installed, f.told], [[12], [{ index: 40, term: 4 }], ['installed 40']]);
  f.applied = 40; // This index comes from the snapshot, not from an apply batch.
  assert.equal(f.applier.pollProgress(f.applied), false);
  f.applier.resetTo(40);
  f.apply(41);
  assert.deepEqual([f.applier.applied, f.runs], [40, [12, 41]]);
});

test('a missing or corrupt snapshot fails only the install, but a failed storage engine fails the replica', () => {
  const gone = new Fixture(emptyDisk());
  gone.snapshots.install({ index: 40, term: 4 });
  gone.turn();
  gone.apply(12);
  assert.deepEqual([gone.told, gone.runs], [['failed 40'], [12]]);
  for (const [code, told] of [
    ['ERAFT_DATA_DAMAGED', 'failed 40'],
    ['ERAFT_DISK_FULL', 'failed 40'],
    ['ERAFT_IO', 'failed 40'],
    ['ERAFT_FAILED', 'fatal ERAFT_FAILED'],
  ] as const) {
    const f = new Fixture(diskWithSnapshot(40, 4, 3, 10));
    f.snapshots.install({ index: 40, term: 4 });
    f.turn();
    f.files.failure = new EraftError(code, 'injected failure');
    f.turn();
    assert.deepEqual(f.told, [told]);
  }
});

test('concurrent requests share a snapshot if it covers their applied index, and the log is retained until it exists', () => {
  const f = new Fixture(emptyDisk());
  f.files.next = diskWithSnapshot(10, 4, 3, 10).complete;
  const made: (number | undefined)[] = [];
  for (let i = 0; i < 2; i++) f.snapshots.create((_, info) => made.push(info?.index));
  assert.deepEqual([f.files.makes, f.snapshots.retainAfterIndex], [1, 10]);
  f.turn();
  assert.deepEqual([made, f.snapshots.retainAfterIndex], [[10, 10], Number.POSITIVE_INFINITY]);
  f.apply(12);
  f.snapshots.create((_, info) => made.push(info?.index)); // Entry 12 is not applied yet.
  f.applied = 12;
  f.applier.pollProgress(f.applied);
  for (let i = 0; i < 2; i++) f.snapshots.create((_, info) => made.push(info?.index));
  f.turn();
  assert.deepEqual([made, f.files.makes, f.snapshots.retainAfterIndex], [[10, 10, 10], 3, 12]);
  f.files.next = diskWithSnapshot(12, 4, 3, 10).complete;
  f.turn();
  assert.deepEqual([made, f.files.makes], [[10, 10, 10, 12, 12], 3]);
});

test('a snapshot whose creation finishes after the replica has stopped is not offered', () => {
  for (const stopped of [false, true]) {
    const f = new Fixture(emptyDisk());
    f.snapshots.sender.enqueue(2);
    f.turn(); // No snapshot exists, so one is created.
    assert.deepEqual([f.files.makes, f.told], [1, []]);
    f.files.next = diskWithSnapshot(40, 4, 3, 10).complete;
    if (stopped) f.snapshots.stop();
    f.files.run();
    assert.deepEqual(f.told, stopped ? [] : ['offered to 2']);
  }
});

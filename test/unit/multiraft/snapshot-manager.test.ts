// SnapshotManager: creating and installing a replica's snapshots. It must coordinate with the Applier, which writes
// committed entries to the store asynchronously, in *apply batches*. Transfers are tested in snapshot-transfer.test.ts.
//
// `diskWithSnapshot(index, term, chunks, chunkBytes)` returns a fake disk, whose `complete` field is that snapshot.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { SILENT_LOGGER } from '../../../ts/base/logger.js';
import { CoalescingTimer } from '../../../ts/multiraft/coalescing-timer.js';
import { Applier } from '../../../ts/multiraft/log/applier.js';
import { DEFAULT_NODE_LIMITS } from '../../../ts/multiraft/options.js';
import { SnapshotManager } from '../../../ts/multiraft/snapshot/manager.js';
import { SnapshotTraffic } from '../../../ts/multiraft/snapshot/traffic.js';
import type { RaftNode } from '../../../ts/raft/index.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';
import type { KvStateMachine } from '../../../ts/storage/index.js';
import type { Network } from '../../../ts/transport/network.js';
import { diskWithSnapshot, emptyDisk, MemorySnapshotFiles, type SnapshotDisk } from './memory-snapshots.js';

class Fixture {
  readonly clock = new ProcessClock(new VirtualTime());
  /** The last index of each apply batch that was submitted. */
  readonly applyCalls: number[] = [];
  /** The applied index that the fake store reports. The test advances it to complete an apply batch. */
  applied = 10;
  readonly events: string[] = [];
  readonly files: MemorySnapshotFiles;
  readonly applier: Applier;
  readonly snapshots: SnapshotManager;

  constructor(disk: SnapshotDisk) {
    this.files = new MemorySnapshotFiles(disk);
    const stateMachine = {
      // Records the call and returns false, which means that the work was queued.
      apply: (_: number, to: number) => this.applyCalls.push(to) === 0,
      appliedIndex: () => this.applied,
    } as unknown as KvStateMachine;
    this.applier = new Applier(
      stateMachine,
      /* groupId */ 1,
      /* applied */ 10,
      DEFAULT_NODE_LIMITS,
      /* scheduleReplica */ () => undefined,
      new CoalescingTimer(this.clock),
    );
    const raft = {
      term: 5,
      firstIndex: 1,
      onInstallFailed: (index: number) => this.events.push(`failed ${index}`),
      suffixStart: () => 0,
      progress: () => [],
      forcedSnapshotIndex: () => 0,
      needsSnapshot: () => true,
    };
    const network = { connected: () => true, send: (to: number) => this.events.push(`offered to ${to}`) > 0 };
    this.snapshots = new SnapshotManager(
      {
        group: 1,
        raft: raft as unknown as RaftNode,
        applier: this.applier,
        isQuarantined: () => false,
        confIndex: () => 0,
        requestedIndex: () => undefined,
        isStoreDamaged: () => false,
        restoreIndexMin: () => Number.POSITIVE_INFINITY,
        confForSnapshot: (conf) => conf ?? new Uint8Array(),
        onInstalled: (info) => this.events.push(`installed ${info.index}`),
      },
      {
        files: this.files,
        network: network as unknown as Network,
        clock: this.clock,
        random: () => 0,
        roomBytesOf: () => 0,
        logger: SILENT_LOGGER,
        limits: DEFAULT_NODE_LIMITS,
        snapshotTraffic: new SnapshotTraffic(/* bytesPerSecondMax */ 1_000, this.clock.now()),
        requestNetworkFlush: () => undefined,
        fail: (error) => this.events.push(`fatal ${error.code}`),
      },
    );
  }

  /** Commits the entries up to `to`, and asks the Applier to apply them immediately. */
  apply(to: number): void {
    this.applier.allowUpTo(to, /* bytes */ 100);
    this.applier.requestApply();
    // The callback says that no client waits for the results.
    this.applier.run(() => false);
  }

  /** Simulates one iteration of the event loop. */
  turn(): void {
    this.files.runCallbacks();
    // The argument only has to change whenever the store has made progress.
    this.applier.pollProgress(this.applied);
    this.snapshots.advance();
  }
}

test('an install waits for the apply batch in progress, and blocks later batches', () => {
  const fixture = new Fixture(diskWithSnapshot(40, 4, 3, 10));
  fixture.apply(12);
  fixture.snapshots.install({ index: 40, term: 4 });
  fixture.apply(15);
  fixture.turn();
  fixture.turn();
  assert.deepEqual([fixture.applyCalls, fixture.files.installed], [[12], []]);
  fixture.applied = 12;
  fixture.turn();
  fixture.turn();
  assert.deepEqual(
    [fixture.applyCalls, fixture.files.installed, fixture.events],
    [[12], [{ index: 40, term: 4 }], ['installed 40']],
  );
  fixture.applied = 40; // This index comes from the snapshot, not from an apply batch.
  // False: the applier must not count it as its own progress.
  assert.equal(fixture.applier.pollProgress(fixture.applied), false);
  fixture.applier.resetTo(40);
  fixture.apply(41);
  assert.deepEqual([fixture.applier.applied, fixture.applyCalls], [40, [12, 41]]);
});

test('a missing or corrupt snapshot fails only the install, but a failed storage engine fails the replica', () => {
  const missing = new Fixture(emptyDisk());
  missing.snapshots.install({ index: 40, term: 4 });
  missing.turn();
  missing.apply(12);
  assert.deepEqual([missing.events, missing.applyCalls], [['failed 40'], [12]]);
  for (const [code, events] of [
    ['ERAFT_DATA_DAMAGED', 'failed 40'],
    ['ERAFT_DISK_FULL', 'failed 40'],
    ['ERAFT_IO', 'failed 40'],
    ['ERAFT_FAILED', 'fatal ERAFT_FAILED'],
  ] as const) {
    const fixture = new Fixture(diskWithSnapshot(40, 4, 3, 10));
    fixture.snapshots.install({ index: 40, term: 4 });
    fixture.turn();
    fixture.files.nextError = new EraftError(code, 'injected failure');
    fixture.turn();
    assert.deepEqual(fixture.events, [events]);
  }
});

test('concurrent requests share a snapshot if it covers their applied index, and the log is retained until it exists', () => {
  const fixture = new Fixture(emptyDisk());
  fixture.files.nextSnapshot = diskWithSnapshot(10, 4, 3, 10).complete;
  const createdIndexes: (number | undefined)[] = [];
  for (let i = 0; i < 2; i++) fixture.snapshots.create((_, info) => createdIndexes.push(info?.index));
  // `retainAfterIndex` protects the entries after that index from log compaction. Infinity protects none.
  assert.deepEqual([fixture.files.createCount, fixture.snapshots.retainAfterIndex], [1, 10]);
  fixture.turn();
  assert.deepEqual([createdIndexes, fixture.snapshots.retainAfterIndex], [[10, 10], Number.POSITIVE_INFINITY]);
  fixture.apply(12);
  fixture.snapshots.create((_, info) => createdIndexes.push(info?.index)); // Entry 12 is not applied yet.
  fixture.applied = 12;
  fixture.applier.pollProgress(fixture.applied);
  for (let i = 0; i < 2; i++) fixture.snapshots.create((_, info) => createdIndexes.push(info?.index));
  fixture.turn();
  assert.deepEqual(
    [createdIndexes, fixture.files.createCount, fixture.snapshots.retainAfterIndex],
    [[10, 10, 10], 3, 12],
  );
  fixture.files.nextSnapshot = diskWithSnapshot(12, 4, 3, 10).complete;
  fixture.turn();
  assert.deepEqual([createdIndexes, fixture.files.createCount], [[10, 10, 10, 12, 12], 3]);
});

test('a snapshot whose creation finishes after the replica has stopped is not offered', () => {
  for (const stopped of [false, true]) {
    const fixture = new Fixture(emptyDisk());
    // Replica 2 needs a snapshot. A transfer starts with an offer message.
    fixture.snapshots.sendTo(2);
    fixture.turn(); // No snapshot exists, so one is created.
    assert.deepEqual([fixture.files.createCount, fixture.events], [1, []]);
    fixture.files.nextSnapshot = diskWithSnapshot(40, 4, 3, 10).complete;
    if (stopped) fixture.snapshots.stop();
    fixture.files.runCallbacks();
    assert.deepEqual(fixture.events, stopped ? [] : ['offered to 2']);
  }
});

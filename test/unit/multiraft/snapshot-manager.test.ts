// Tests how the SnapshotManager installs a replica's snapshots. It must coordinate with the Applier, which applies
// committed entries asynchronously. Transfers are tested in snapshot-transfer.test.ts.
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
import { chunkOf, MemorySnapshotStreams, stateOf } from './memory-snapshots.js';

class Fixture {
  readonly clock = new ProcessClock(new VirtualTime());
  /** The last index of each apply batch that was submitted. */
  readonly applyCalls: number[] = [];
  /** The applied index that the fake store reports. The test advances it to complete an apply batch. */
  applied = 10;
  readonly events: string[] = [];
  readonly sentTo: number[] = [];
  readonly streams = new MemorySnapshotStreams(stateOf(3));
  readonly applier: Applier;
  readonly snapshots: SnapshotManager;

  constructor() {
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
      leader: 2,
      commit: 10,
      firstIndex: 1,
      onInstallFailed: (index: number) => this.events.push(`failed ${index}`),
      suffixStart: () => 0,
      progress: () => [],
      forcedSnapshotIndex: () => 0,
      needsSnapshot: () => true,
    };
    const network = { connected: () => true, send: (to: number) => this.sentTo.push(to) > 0 };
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
        streams: this.streams,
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

  /** Receives a whole snapshot at index 40 from node 2. */
  withSnapshot(): this {
    const transfer = { group: 1, transferId: 1 };
    const offer = { ...transfer, term: 5, index: 40, logTerm: 4, id: 'ab'.repeat(16), bytes: 100 };
    this.snapshots.onFrame(2, { offer }, new Uint8Array(0));
    this.turn();
    this.snapshots.onFrame(2, { chunk: { ...transfer, chunkIndex: 0 } }, chunkOf(stateOf(1), 0));
    this.turn();
    return this;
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
    this.streams.runCallbacks();
    // The argument only has to change whenever the store has made progress.
    this.applier.pollProgress(this.applied);
    this.snapshots.advance();
  }
}

test('an install waits for the apply batch in progress, and blocks later batches', () => {
  const fixture = new Fixture().withSnapshot();
  fixture.apply(12);
  fixture.snapshots.install({ index: 40, term: 4 });
  fixture.apply(15);
  fixture.turn();
  fixture.turn();
  assert.deepEqual([fixture.applyCalls, fixture.streams.installed], [[12], []]);
  fixture.applied = 12;
  fixture.turn();
  fixture.turn();
  assert.deepEqual(
    [fixture.applyCalls, fixture.streams.installed, fixture.events],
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
  const missing = new Fixture();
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
    const fixture = new Fixture().withSnapshot();
    fixture.snapshots.install({ index: 40, term: 4 });
    fixture.turn();
    fixture.streams.nextError = new EraftError(code, 'injected failure');
    fixture.turn();
    assert.deepEqual(fixture.events, [events]);
  }
});

test('a snapshot that opens after the replica has stopped is closed, and is not offered', () => {
  for (const stopped of [false, true]) {
    const fixture = new Fixture();
    fixture.snapshots.sendTo(2);
    fixture.turn();
    assert.equal(fixture.snapshots.retainAfterIndex, 10);
    if (stopped) fixture.snapshots.stop();
    fixture.streams.runCallbacks();
    assert.deepEqual([fixture.sentTo, fixture.streams.openStreams.size], stopped ? [[], 0] : [[2], 1]);
  }
});

test('a replica that stops deletes the snapshot that it has received', () => {
  const fixture = new Fixture().withSnapshot();
  fixture.snapshots.stop();
  fixture.streams.runCallbacks();
  assert.equal(fixture.streams.incoming, null);
});

// The test harness for the Raft core: a cluster of RaftNodes, each with a simulated disk (test-replica.ts), and the
// links between them.
//
// A link queues messages until the test delivers, reorders, drops or duplicates them. Nothing runs in the background,
// so the test controls every step. As in etcd, a `Ready` is a batch of work that the core hands out: writes, messages
// and entries to apply. In one *turn*, a replica processes its pending Readys. A *notification* tells the core that a
// write is durable.

import assert from 'node:assert/strict';
import type { ConfState, RaftConfig, RaftNode, ReplicaId, SnapshotPosition } from '../../../ts/raft/index.js';
import {
  confWithVoters,
  DEFAULT_CONFIG,
  type Disk,
  diskWith,
  type ReplicaEvent,
  TestReplica,
  type WireMessage,
} from './test-replica.js';

export * from './test-replica.js';

export interface ClusterOptions extends Partial<Omit<RaftConfig, 'id'>> {
  readonly voters: readonly ReplicaId[];
  /** Replicas that start outside the configuration and can be added later. */
  readonly nonMembers?: readonly ReplicaId[];
  /** If true, a write stays pending until the test completes it. By default, writes are durable immediately. */
  readonly slowDisks?: boolean;
  /** The initial disk contents of replicas. Default: empty. */
  readonly disks?: { readonly [id: ReplicaId]: Disk };
  readonly onEvent?: (event: ReplicaEvent) => void;
}

/** The replicas of one Raft group and the links between them. */
export class TestCluster {
  readonly replicas = new Map<ReplicaId, TestReplica>();
  /** Undelivered messages, oldest first, keyed by `from->to`. */
  readonly links = new Map<string, WireMessage[]>();
  readonly #partitionedLinks = new Set<string>();
  /** Configurations that some replica has applied, keyed by log index in ascending order. */
  readonly #appliedConfs = new Map<number, ConfState>();
  #highestApplied = 0;
  readonly #slowDisks: boolean;

  constructor(options: ClusterOptions) {
    const { voters, nonMembers = [], slowDisks, disks, onEvent, ...config } = options;
    this.#slowDisks = slowDisks ?? false;
    const onReplicaEvent = (event: ReplicaEvent): void => {
      if (event.kind === 'send') this.#enqueue(event.message);
      else if (event.kind === 'ready') this.#recordAppliedConfs(event.id, event.ready.applyUpTo);
      onEvent?.(event);
    };
    // The configuration of a snapshot: the last one applied at or before its index.
    const confOfSnapshot = ({ index }: SnapshotPosition): ConfState =>
      [...this.#appliedConfs].findLast(([at]) => at <= index)?.[1] ?? confWithVoters(...voters);
    for (const id of [...voters, ...nonMembers]) {
      const disk = disks?.[id] ?? diskWith([], { term: 0, vote: 0, commit: 0 });
      const replicaConfig = { ...DEFAULT_CONFIG, ...config, id };
      this.replicas.set(
        id,
        new TestReplica(replicaConfig, disk, confWithVoters(...voters), onReplicaEvent, confOfSnapshot),
      );
    }
  }

  replica(id: ReplicaId): TestReplica {
    const replica = this.replicas.get(id);
    assert.ok(replica, `unknown replica ${id}`);
    return replica;
  }

  raft(id: ReplicaId): RaftNode {
    return this.replica(id).raft;
  }

  /** Processes one replica's Readys. Unless disks are slow, also completes the resulting writes. */
  turn(id: ReplicaId): void {
    const replica = this.replica(id);
    replica.processReady();
    while (!this.#slowDisks && replica.pendingWrites.length > 0) this.completeWrites(id);
  }

  /** Makes the replica's oldest `count` writes durable (default: all), notifies its core, and processes its Readys. */
  completeWrites(id: ReplicaId, count?: number): void {
    this.replica(id).completeWrites(count);
    this.replica(id).notifyDurable();
    this.replica(id).processReady();
  }

  /** Delivers the link's queued messages, oldest first, each in its own turn. Returns their number. */
  deliver(from: ReplicaId, to: ReplicaId, count = Number.POSITIVE_INFINITY): number {
    const messages = this.takeMessages(from, to, count);
    for (const m of messages) {
      this.replica(to).step(m);
      this.turn(to);
    }
    return messages.length;
  }

  /** Removes up to `count` messages from the link and returns them without delivering them. */
  takeMessages(from: ReplicaId, to: ReplicaId, count = Number.POSITIVE_INFINITY): WireMessage[] {
    return this.links.get(`${from}->${to}`)?.splice(0, count) ?? [];
  }

  /** Delivers messages and completes writes until none are pending. */
  stabilize(): void {
    for (let rounds = 0, busy = true; busy; rounds++) {
      assert.ok(rounds < 1000, 'the cluster did not stabilize within 1000 rounds');
      busy = false;
      for (const id of this.replicas.keys()) {
        this.turn(id);
        if (this.replica(id).pendingWrites.length + this.replica(id).pendingNotifications.length === 0) continue;
        this.completeWrites(id);
        busy = true;
      }
      for (const from of this.replicas.keys()) {
        for (const to of this.replicas.keys()) busy = this.deliver(from, to) > 0 || busy;
      }
    }
  }

  /** Drops all messages between `a` and `b`, including queued ones, until `heal` is called. */
  partition(a: ReplicaId, b: ReplicaId): void {
    for (const link of [`${a}->${b}`, `${b}->${a}`]) {
      this.#partitionedLinks.add(link);
      this.links.delete(link);
    }
  }

  heal(): void {
    this.#partitionedLinks.clear();
  }

  isolate(id: ReplicaId): void {
    for (const other of this.replicas.keys()) if (other !== id) this.partition(id, other);
  }

  /** Makes `id` campaign, stabilizes the cluster, and asserts that `id` is the leader. */
  elect(id: ReplicaId): void {
    this.raft(id).campaign();
    this.stabilize();
    assert.equal(this.raft(id).role, 'leader', `replica ${id} was not elected`);
  }

  /**
   * Makes a leader step down in its current term. A leader whose disk is reported as stalled gives up leadership, and
   * does so at once if no follower is reachable for a transfer.
   */
  forceStepDown(id: ReplicaId): void {
    const { raft } = this.replica(id);
    for (const other of this.replicas.keys()) if (other !== id) raft.onUnreachable(other);
    raft.setHealth('stalled');
    raft.setHealth('healthy');
    assert.equal(raft.role, 'follower');
  }

  /** Ticks the replica's Raft core `count` times, and processes its Readys after each tick. */
  tick(id: ReplicaId, count = 1): void {
    for (let i = 0; i < count; i++) {
      this.raft(id).tick();
      this.turn(id);
    }
  }

  #recordAppliedConfs(id: ReplicaId, applied: number): void {
    const records = this.replicas.get(id)?.records ?? [];
    const start = records.findLastIndex(({ index }) => index <= this.#highestApplied) + 1;
    for (const { index, conf } of records.slice(start).filter((record) => record.index <= applied)) {
      if (conf !== undefined) this.#appliedConfs.set(index, conf);
      this.#highestApplied = index;
    }
  }

  #enqueue(m: WireMessage): void {
    const link = `${m.from}->${m.to}`;
    if (this.#partitionedLinks.has(link)) return;
    const queue = this.links.get(link);
    if (queue === undefined) this.links.set(link, [m]);
    else queue.push(m);
  }
}

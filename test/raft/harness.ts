// The test harness for the Raft core: a cluster of RaftNodes, each with a simulated disk (test/raft/member.ts), and the
// links between them.
//
// A link queues messages until the test delivers, reorders, drops or duplicates them. Nothing runs in the background,
// so the test controls every step.

import assert from 'node:assert/strict';
import type { ConfState, RaftConfig, RaftNode, ReplicaId, SnapshotPosition } from '../../ts/raft/index.js';
import { CONFIG_DEFAULT, type Disk, diskWith, type Event, group, Member, type WireMessage } from './member.js';

export * from './member.js';

export interface ClusterOptions extends Partial<Omit<RaftConfig, 'id'>> {
  readonly voters: readonly ReplicaId[];
  /** Replicas that start outside the configuration and can be added later. */
  readonly spare?: readonly ReplicaId[];
  /** If true, a write stays pending until the test completes it. By default, writes are durable immediately. */
  readonly slowDisks?: boolean;
  readonly disks?: { readonly [id: ReplicaId]: Disk };
  readonly onEvent?: (event: Event) => void;
}

/** The replicas of one Raft group and the links between them. */
export class Cluster {
  readonly members = new Map<ReplicaId, Member>();
  /** Undelivered messages, oldest first, keyed by `from->to`. */
  readonly links = new Map<string, WireMessage[]>();
  readonly #cut = new Set<string>();
  /** Configurations that some replica has applied, keyed by log index in ascending order. */
  readonly #committed = new Map<number, ConfState>();
  readonly #slowDisks: boolean;

  constructor(options: ClusterOptions) {
    const { voters, spare = [], slowDisks, disks, onEvent, ...config } = options;
    this.#slowDisks = slowDisks ?? false;
    const onMemberEvent = (event: Event): void => {
      if (event.kind === 'send') this.#post(event.message);
      else this.#note(event.id, event.ready.applyUpTo);
      onEvent?.(event);
    };
    const confOf = ({ index }: SnapshotPosition): ConfState =>
      [...this.#committed].findLast(([at]) => at <= index)?.[1] ?? group(...voters);
    for (const id of [...voters, ...spare]) {
      const disk = disks?.[id] ?? diskWith([], { term: 0, vote: 0, commit: 0 });
      const own = { ...CONFIG_DEFAULT, ...config, id };
      this.members.set(id, new Member(own, disk, group(...voters), onMemberEvent, confOf));
    }
  }

  member(id: ReplicaId): Member {
    const member = this.members.get(id);
    assert.ok(member, `unknown replica ${id}`);
    return member;
  }

  node(id: ReplicaId): RaftNode {
    return this.member(id).node;
  }

  /** Processes one replica's Readys. Unless disks are slow, also completes the resulting writes. */
  turn(id: ReplicaId): void {
    const member = this.member(id);
    member.process();
    while (!this.#slowDisks && member.writes.length > 0) this.complete(id);
  }

  complete(id: ReplicaId, count?: number): void {
    this.member(id).complete(count);
    this.member(id).report();
    this.member(id).process();
  }

  /** Delivers the link's queued messages, oldest first, each in its own turn. Returns their number. */
  deliver(from: ReplicaId, to: ReplicaId, count = Number.POSITIVE_INFINITY): number {
    const messages = this.take(from, to, count);
    for (const m of messages) {
      this.member(to).step(m);
      this.turn(to);
    }
    return messages.length;
  }

  /** Removes up to `count` messages from the link and returns them without delivering them. */
  take(from: ReplicaId, to: ReplicaId, count = Number.POSITIVE_INFINITY): WireMessage[] {
    return this.links.get(`${from}->${to}`)?.splice(0, count) ?? [];
  }

  /** Delivers messages and completes writes until none are pending. */
  settle(): void {
    for (let rounds = 0, busy = true; busy; rounds++) {
      assert.ok(rounds < 1000, 'the cluster did not stabilize within 1000 rounds');
      busy = false;
      for (const id of this.members.keys()) {
        this.turn(id);
        if (this.member(id).writes.length + this.member(id).reports.length === 0) continue;
        this.complete(id);
        busy = true;
      }
      for (const from of this.members.keys()) {
        for (const to of this.members.keys()) busy = this.deliver(from, to) > 0 || busy;
      }
    }
  }

  /** Drops all messages between `a` and `b`, including queued ones, until `heal` is called. */
  cut(a: ReplicaId, b: ReplicaId): void {
    for (const link of [`${a}->${b}`, `${b}->${a}`]) {
      this.#cut.add(link);
      this.links.delete(link);
    }
  }

  heal(): void {
    this.#cut.clear();
  }

  isolate(id: ReplicaId): void {
    for (const other of this.members.keys()) if (other !== id) this.cut(id, other);
  }

  /** Makes `id` campaign, stabilizes the cluster, and asserts that `id` is the leader. */
  elect(id: ReplicaId): void {
    this.node(id).campaign();
    this.settle();
    assert.equal(this.node(id).role, 'leader', `replica ${id} was not elected`);
  }

  /** Makes a leader step down in its current term, by briefly stalling its disk while all followers are unreachable. */
  depose(id: ReplicaId): void {
    const { node } = this.member(id);
    for (const other of this.members.keys()) if (other !== id) node.onUnreachable(other);
    node.setHealth('stalled');
    node.setHealth('well');
    assert.equal(node.role, 'follower');
  }

  tick(id: ReplicaId, count = 1): void {
    for (let i = 0; i < count; i++) {
      this.node(id).tick();
      this.turn(id);
    }
  }

  #note(id: ReplicaId, applied: number): void {
    for (const { index, conf } of this.members.get(id)?.records ?? []) {
      if (conf !== undefined && index <= applied) this.#committed.set(index, conf);
    }
  }

  #post(m: WireMessage): void {
    const link = `${m.from}->${m.to}`;
    if (this.#cut.has(link)) return;
    const queue = this.links.get(link);
    if (queue === undefined) this.links.set(link, [m]);
    else queue.push(m);
  }
}

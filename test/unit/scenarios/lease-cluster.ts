import assert from 'node:assert/strict';
import type { Replica } from '../../../ts/multiraft/replica.js';
import { META_GROUP } from '../../../ts/proto/frame.js';
import type { MembersRequest } from '../../../ts/proto/members.js';
import { readLeased } from '../../simulation/lease-workload.js';
import { HistoryRecorder } from '../../simulation/linearizability/history.js';
import { checkHistory } from '../../simulation/linearizability/index.js';
import { errorCodeOrKind, putFrame, readFrame } from '../../support/simulated/frames.js';
import { changeMembership, joinNode } from '../../support/simulated/membership.js';
import { replicaOn } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

/** Much longer than an election, so that leases outlive the leader that granted them. */
export const LEASE_MS = 2_000;
export const KEY = 'k';
/** The node ids, by initial role. `SUCCESSOR` is a follower too. */
export const [LEADER, SUCCESSOR, FOLLOWER, LEARNER] = [1, 2, 3, 4];

/** Three voters and a learner with read leases. Records a history of the writes and leased reads of one key. */
export class LeaseCluster extends Simulation {
  readonly client = new FrameClient(this);
  checksInvariants = true;
  readonly #history = new HistoryRecorder();
  #writeCount = 0;

  static async open(followerClockRate = 1): Promise<LeaseCluster> {
    const cluster = new LeaseCluster({
      seed: 1,
      options: { electionTimeoutMs: 250, heartbeatIntervalMs: 50, storage: { segmentBytes: 1 << 20 } },
      clockRateOf: (id) => (id === FOLLOWER ? followerClockRate : 1),
    });
    for (const id of cluster.ids) await cluster.start(id);
    cluster.change({ type: 'voters', count: 3 });
    await joinNode(cluster, cluster.client);
    cluster.change({ type: 'lead', id: LEADER });
    cluster.change({ type: 'readLease', ms: LEASE_MS });
    cluster.write();
    cluster.run(300);
    return cluster;
  }

  override run(ms: number): void {
    if (this.checksInvariants) super.run(ms);
    else this.time.runTo(this.time.now() + ms);
  }

  get isLinearizable(): boolean {
    return checkHistory(this.#history.operations()).ok;
  }

  replica(id: number, group = META_GROUP): Replica {
    const replica = replicaOn(this, id, group);
    assert.ok(replica !== undefined);
    return replica;
  }

  holdsLease(id: number): boolean {
    return this.node(id).hasUsableLease(META_GROUP);
  }

  change(request: MembersRequest): void {
    changeMembership(this, this.client, request);
  }

  /** Transfers leadership, without waiting for the new leader's first commit. */
  transferTo(id: number): void {
    const leader = this.replica(this.waitForLeader());
    leader.transferLeadership(id);
    leader.schedule();
    this.run(30);
    assert.equal(this.leader(), id);
  }

  isolate(...ids: number[]): void {
    const others = this.ids.filter((id) => !ids.includes(id));
    this.hub.partition(ids, others);
  }

  async restart(id: number): Promise<void> {
    await this.crash(id);
    await this.start(id);
  }

  /** Withholds the matching frames. Returns a function that delivers them, even across a partition. */
  withhold(from: number, to: number, matches: (frame: Buffer) => boolean): () => void {
    const frames: Uint8Array[] = [];
    this.hub.faultModel = (sender, receiver, frame) => {
      const isWithheld = sender === from && receiver === to && matches(Buffer.from(frame));
      if (isWithheld) frames.push(frame);
      return { delays: isWithheld ? [] : [1], inOrder: true };
    };
    return () => {
      assert.ok(frames.length > 0);
      this.hub.faultModel = null;
      for (const frame of frames) this.node(to).endpoint?.receive(from, frame);
      this.run(10);
    };
  }

  /** Sends a read, which makes the node request a lease, and leaves time for the grant. */
  requestLease(id: number): void {
    this.client.send(id, readFrame([KEY]));
    this.run(20);
  }

  acquire(...ids: number[]): void {
    for (const id of ids) {
      this.requestLease(id);
      assert.ok(this.tryRead(id), `node ${id} has no usable lease`);
    }
  }

  /** Reads as another thread would. Returns false for a miss. */
  tryRead(id: number): boolean {
    const output = readLeased(this.node(id), META_GROUP, KEY);
    if (output === undefined) return false;
    const now = this.time.now();
    this.#history.returned(this.#history.call(id, { op: 'get', keys: [KEY] }, now), output, now);
    return true;
  }

  /** Writes a new value, and returns the latency in milliseconds. */
  write(leader = this.waitForLeader()): number {
    const start = this.time.now();
    const put = { key: KEY, value: `${++this.#writeCount}` };
    const operation = this.#history.call(0, { op: 'put', ...put }, start);
    assert.equal(errorCodeOrKind(this.client.call(leader, putFrame([put]))), 'written');
    this.#history.returned(operation, {}, this.time.now());
    return this.time.now() - start;
  }

  assertNoStaleRead(): void {
    for (const id of this.ids) this.tryRead(id);
    assert.ok(this.isLinearizable);
  }

  /** Cuts a holder off, overwrites the key, and asserts that no node then returns the old value. */
  writeWithout(holder: number): number {
    this.isolate(holder);
    const latencyMs = this.write(this.waitForLeader(this.ids.filter((id) => id !== holder)));
    this.assertNoStaleRead();
    return latencyMs;
  }
}

// The read rounds of one node, in virtual time: the frames that carry them, and the timer after which a round that went
// only to a quorum goes to the other voters. Node 1 leads all groups, and nodes 2 and 3 echo every request.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReadRoundOutbox, ReadRoundTimer, ReplicaReadRounds } from '../../../ts/multiraft/peers/read-rounds.js';
import { PEER_PREFIX_BYTES } from '../../../ts/proto/peer-frames.js';
import { decodeReadRounds, READ_ROUNDS_PER_FRAME_MAX } from '../../../ts/proto/read-round-frames.js';
import { makeReplicaId } from '../../../ts/proto/replica-ids.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';
import { echoOf, TestCluster } from '../raft/harness.js';

const decode = (frame: Uint8Array) => decodeReadRounds(frame.subarray(PEER_PREFIX_BYTES));

class LeaderNode {
  readonly time = new VirtualTime();
  /** The round-trip time to each node. A node without one does not reply. */
  readonly roundTripMs = new Map([
    [2, 0.25],
    [3, 0.5],
  ]);
  /** The frames and results since `#start`, with times that are relative to it. */
  frames: { at: number; to: number; groups: number[] }[] = [];
  results: { at: number; index: number | undefined }[] = [];
  #start = 0;
  readonly #clock = new ProcessClock(this.time);
  readonly timer = new ReadRoundTimer(this.#clock);
  readonly #outbox = new ReadRoundOutbox({ send: (to, frame) => this.#onSend(to, frame) });
  readonly #groups: { readonly cluster: TestCluster; readonly rounds: ReplicaReadRounds }[];

  /** The groups are numbered from 0. Each completes one round, so that its next one goes only to node 2. */
  constructor(groupCount = 1) {
    this.#groups = Array.from({ length: groupCount }, (_, groupId) => this.#createGroup(groupId));
    this.read(...this.#groups.keys());
    this.run(100);
    this.clear();
  }

  group(id: number) {
    const group = this.#groups[id];
    assert.ok(group);
    return group;
  }

  /** Requests a read in each of the groups, in one turn. */
  read(...groupIds: number[]): void {
    for (const { cluster, rounds } of groupIds.map((id) => this.group(id))) {
      cluster.raft(1).readIndex(/* context */ 0);
      rounds.advance();
    }
    this.#outbox.flush();
  }

  run(ms: number): void {
    this.time.runTo(this.time.now() + ms);
  }

  clear(): void {
    [this.frames, this.results, this.#start] = [[], [], this.time.now()];
  }

  #createGroup(groupId: number) {
    const cluster = new TestCluster({ voters: [1, 2, 3] });
    cluster.elect(1);
    const rounds: ReplicaReadRounds = new ReplicaReadRounds({
      groupId,
      raft: cluster.raft(1),
      clock: this.#clock,
      outbox: this.#outbox,
      timer: this.timer,
      onResult: ({ index }) => this.results.push({ at: this.time.now() - this.#start, index }),
      scheduleReplica: () => {
        this.#clock.endOfTurn(() => {
          rounds.advance();
          this.#clock.endOfTurn(() => this.#outbox.flush());
        });
      },
    });
    return { cluster, rounds };
  }

  #onSend(to: number, frame: Uint8Array): boolean {
    const requests = decode(frame);
    this.frames.push({ at: this.time.now() - this.#start, to, groups: requests.map(({ group }) => group) });
    const roundTripMs = this.roundTripMs.get(to);
    if (roundTripMs === undefined) return true;
    this.#clock.after(roundTripMs, () => {
      for (const { group, message } of requests) this.group(group).rounds.onReply(echoOf(message));
    });
    return true;
  }
}

test('the rounds of several groups share one frame for each node', () => {
  const node = new LeaderNode(3);
  node.group(1).cluster.raft(1).askAllVoters();
  node.read(0, 1, 2);
  node.run(100);
  assert.deepEqual(node.frames, [
    { at: 0, to: 2, groups: [0, 1, 2] },
    { at: 0, to: 3, groups: [1] },
  ]);
  assert.deepEqual(node.results, new Array(3).fill({ at: 0.25, index: 1 }));
});

test("the outbox addresses a replica's node, and starts another frame when one is full", () => {
  const frames: [node: number, rounds: number][] = [];
  const outbox = new ReadRoundOutbox({ send: (node, frame) => frames.push([node, decode(frame).length]) > 0 });
  const message = { type: 'readRound', from: 1, term: 1, session: 1, commit: 1, round: 1 } as const;
  for (let group = 0; group <= READ_ROUNDS_PER_FRAME_MAX; group++)
    outbox.add(group, { ...message, to: makeReplicaId(2, /* ordinal */ group) });
  assert.deepEqual([outbox.flush(), outbox.flush()], [true, false]);
  assert.deepEqual(frames, [
    [2, READ_ROUNDS_PER_FRAME_MAX],
    [2, 1],
  ]);
});

test('the open rounds of all groups share one timer, and go to the other voter in one frame after 2 ms', () => {
  const node = new LeaderNode(3);
  node.roundTripMs.delete(2);
  node.read(0, 1, 2);
  assert.equal(node.time.pendingEvents, 1);
  node.run(100);
  assert.deepEqual(node.frames, [
    { at: 0, to: 2, groups: [0, 1, 2] },
    { at: 2, to: 3, groups: [0, 1, 2] },
  ]);
  assert.deepEqual(node.results, new Array(3).fill({ at: 2.5, index: 1 }));
  assert.equal(node.time.pendingEvents, 0);
});

test('a round waits its own 2 ms, even if the timer of an earlier round fires before that', () => {
  const node = new LeaderNode();
  node.read(0);
  node.run(1);
  node.roundTripMs.delete(2);
  node.read(0);
  node.run(100);
  assert.deepEqual(
    node.frames.map(({ at, to }) => [at, to]),
    [
      [0, 2],
      [1, 2],
      [3, 3],
    ],
  );
});

test('later rounds do not postpone the timer of an open one', () => {
  const node = new LeaderNode();
  node.roundTripMs.delete(2);
  for (let i = 0; i < 8; i++) {
    node.read(0);
    node.run(0.5);
  }
  assert.equal(node.frames.find(({ to }) => to === 3)?.at, 2);
});

test('when a follower stops replying, only the first read waits for it', () => {
  const node = new LeaderNode();
  node.roundTripMs.delete(2);
  for (let i = 0; i < 3; i++) {
    node.read(0);
    node.run(10);
  }
  assert.deepEqual(
    node.results.map(({ at }) => at),
    [2.5, 10.5, 20.5],
  );
  assert.deepEqual(node.frames.at(-1), { at: 20, to: 3, groups: [0] });
});

test('on a slow link, a round goes to the other voter only after four round trips', () => {
  const node = new LeaderNode();
  node.roundTripMs.set(2, 20).set(3, 30);
  for (let i = 0; i < 60; i++) {
    node.clear();
    node.read(0);
    node.run(100);
  }
  assert.deepEqual(node.frames, [{ at: 0, to: 2, groups: [0] }]);
  node.clear();
  node.roundTripMs.delete(2);
  node.read(0);
  node.run(1_000);
  assert.deepEqual(
    node.frames.map(({ at, to }) => [at, to]),
    [
      [0, 2],
      [80, 3],
    ],
  );
});

test('one round that takes very long does not lengthen the next wait', () => {
  const node = new LeaderNode();
  for (const roundTripMs of [1_000, 0.25]) {
    node.roundTripMs.set(2, roundTripMs).set(3, 2 * roundTripMs);
    node.read(0);
    node.run(5_000);
  }
  node.clear();
  node.roundTripMs.delete(2);
  node.read(0);
  node.run(100);
  assert.deepEqual(
    node.frames.map(({ at, to }) => [at, to]),
    [
      [0, 2],
      [2, 3],
    ],
  );
});

test('a leader that steps down fails its read, and its timer sends nothing', () => {
  const node = new LeaderNode();
  node.read(0);
  node.group(0).cluster.forceStepDown(1);
  node.group(0).rounds.advance();
  node.run(100);
  assert.deepEqual([node.results, node.frames.length], [[{ at: 0, index: undefined }], 1]);
});

test('after stop, no timer is pending', () => {
  const node = new LeaderNode();
  node.roundTripMs.delete(2);
  node.read(0);
  node.timer.stop();
  assert.equal(node.time.pendingEvents, 0);
});

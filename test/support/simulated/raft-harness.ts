// The harness of the Raft scenarios: production nodes with only the meta group, in virtual time.
//
// It is modelled on the test harness of the MIT 6.824 labs. `propose` corresponds to their `Start(command)`: it writes
// on one specific node, without forwarding or retries. `commitOne` corresponds to their function `one()`. A crash is
// harsher than in the labs: it is a power failure, so unsynced writes are lost or torn.

import assert from 'node:assert/strict';
import type { KvNodeOptions } from '../../../ts/kv/kv-node.js';
import type { MultiRaft } from '../../../ts/multiraft/multi-raft.js';
import type { PeerEvents } from '../../../ts/multiraft/peers/events.js';
import { decodeControlMessages } from '../../../ts/proto/control-messages.js';
import { decodeRaftFrame, PEER_FRAME, PEER_PREFIX_BYTES } from '../../../ts/proto/peer-frames.js';
import type { Message, RaftNode } from '../../../ts/raft/index.js';
import type { MemoryHub, MemoryNetwork } from '../../../ts/transport/memory-network.js';
import { CommitAttempt, type CommitOptions } from './commit-attempt.js';
import { errorCodeOrKind, putFrame, readFrame } from './frames.js';
import { type EntryId, LogOracle } from './log-oracle.js';
import { FrameClient, Simulation } from './simulation.js';

export interface RaftHarnessOptions {
  readonly seed: number;
  readonly replicas: number;
  readonly options?: Partial<KvNodeOptions>;
}

/** A write that a node accepted while it considered itself the leader. */
export interface Proposal {
  /**
   * The unique key that the proposal writes. It identifies the proposal in the log, like a command's value in the 6.824
   * labs.
   */
  readonly value: string;
  readonly nodeId: number;
  readonly term: number;
  readonly requestId: number;
}

/** Counts the traffic that nodes have sent, including traffic that the network dropped. */
export interface TrafficStats {
  readonly frames: number;
  readonly bytes: number;
  readonly messages: number;
  /** Appends that a follower rejected because they did not match its log. */
  readonly rejectedAppends: number;
}

const NO_TRAFFIC: TrafficStats = { frames: 0, bytes: 0, messages: 0, rejectedAppends: 0 };

/** Timeouts that are five times shorter than the defaults, for scenarios that need many leader changes. */
export const QUICK_ELECTIONS: Partial<KvNodeOptions> = { electionTimeoutMs: 200, heartbeatIntervalMs: 20 };

const PROPOSAL_DEADLINE_MS = 60_000;
const KEYS_PER_READ = 1_000;
/** The byte offset of a peer frame's kind. */
const PEER_KIND_OFFSET = 12;

export class RaftHarness implements AsyncDisposable {
  readonly sim: Simulation;
  readonly ids: readonly number[];
  /**
   * A checker of all nodes' Raft logs. It records the entries that each node writes and applies, and checks that the
   * nodes agree.
   */
  readonly log = new LogOracle();
  /** If true, 10% of Raft frames are dropped. The others are delayed by up to 26 ms and may be reordered. */
  unreliable = false;
  /** If true, and `unreliable` is set too, two thirds of the Raft replies are delayed by up to 2.2 s more. */
  longReordering = false;
  /** If true, each disk is stalled 90% of the time. */
  slowDisks = false;
  /** A filter for Raft messages. The network drops a frame if this returns true for any message in it. */
  shouldDrop: (message: Message) => boolean = () => false;
  readonly #disconnected = new Set<number>();
  readonly #stalledDisks = new Set<number>();
  /**
   * Each node's endpoint on the in-memory network. The method `raft()` uses the endpoint's handler to find the node's
   * Raft core.
   */
  readonly #endpoints = new Map<number, MemoryNetwork>();
  readonly #proposals: Proposal[] = [];
  readonly #client: FrameClient;
  readonly #sent = { ...NO_TRAFFIC } as { -readonly [K in keyof TrafficStats]: number };

  private constructor({ seed, replicas, options }: RaftHarnessOptions) {
    this.ids = Array.from({ length: replicas }, (_, i) => i + 1);
    this.sim = new Simulation({ seed, ids: this.ids, ...(options === undefined ? {} : { options }) });
    this.#client = new FrameClient(this.sim);
    this.#interceptNetwork(this.sim.hub);
  }

  /** Starts all nodes, fully connected. No leader has been elected yet. */
  static async open(options: RaftHarnessOptions): Promise<RaftHarness> {
    const harness = new RaftHarness(options);
    for (const id of harness.ids) await harness.#boot(id);
    return harness;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.sim[Symbol.asyncDispose]();
  }

  // ---- time and randomness

  get now(): number {
    return this.sim.time.now();
  }

  /** Advances virtual time by `ms`. */
  run(ms: number): void {
    this.sim.run(ms);
  }

  runUntil(condition: () => boolean, description: string, ms?: number): void {
    this.sim.runUntil(condition, description, ms);
  }

  randomBool(probability: number): boolean {
    return this.sim.random() < probability;
  }

  /** Returns a random integer from 0 to `n` - 1. */
  randomInt(n: number): number {
    return Math.floor(this.sim.random() * n);
  }

  // ---- nodes

  isUp(id: number): boolean {
    return this.sim.node(id).kvNode !== null;
  }

  isConnected(id: number): boolean {
    return this.isUp(id) && !this.#disconnected.has(id);
  }

  /** Returns the node id that is `offset` positions after `id`, wrapping around. */
  nextId(id: number, offset = 1): number {
    return ((id - 1 + offset) % this.ids.length) + 1;
  }

  raft(id: number): RaftNode {
    const peerEvents = this.#endpoints.get(id)?.handler;
    assert.ok(this.isUp(id) && peerEvents, `node ${id} is not running`);
    return ((peerEvents as PeerEvents).localNode as MultiRaft).metaReplica.inspect().raft;
  }

  disconnect(...ids: readonly number[]): void {
    for (const id of ids) this.#disconnected.add(id);
    this.#updateLinks(/* isReconnecting */ false);
  }

  /** Reconnects these nodes, and ends any `partition`. */
  connect(...ids: readonly number[]): void {
    for (const id of ids) this.#disconnected.delete(id);
    this.#updateLinks(/* isReconnecting */ true);
  }

  /** Partitions the network into the given sets of nodes, until `connect` or the next `partition`. */
  partition(...sides: readonly (readonly number[])[]): void {
    this.sim.hub.partition(...sides);
  }

  /** Simulates a power failure and disconnects the node. It stays disconnected when it is started again. */
  async crash(id: number): Promise<void> {
    this.disconnect(id);
    if (this.isUp(id)) await this.sim.crash(id);
  }

  /** Starts the node from its disk, disconnected. A running node is crashed first. */
  async start(id: number): Promise<void> {
    await this.crash(id);
    await this.#boot(id);
  }

  /** Starts and connects the nodes. A running node is crashed first. */
  async restart(...ids: readonly number[]): Promise<void> {
    for (const id of ids) await this.start(id);
    this.connect(...ids);
  }

  /** Stalls all disk I/O of the node until `resumeDisk` or the node's next start. */
  stallDisk(id: number): void {
    this.#stalledDisks.add(id);
    this.sim.node(id).isDiskStalled = true;
  }

  resumeDisk(id: number): void {
    this.#stalledDisks.delete(id);
    this.sim.node(id).isDiskStalled = false;
  }

  /** Returns the response to a proposal: 'written', an error code, or undefined if there is no response yet. */
  outcomeOf({ requestId }: Proposal): string | undefined {
    const response = this.#client.responses.get(requestId);
    return response === undefined ? undefined : errorCodeOrKind(response);
  }

  async #boot(id: number): Promise<void> {
    this.#stalledDisks.delete(id);
    await this.sim.start(id);
    const { storage } = this.sim.node(id);
    assert.ok(storage !== null);
    this.log.attach(id, storage, () => this.raft(id));
    // Decides every millisecond whether the disk is stalled, until the node's storage is closed or replaced.
    const updateDiskStall = (): void => {
      const node = this.sim.node(id);
      if (node.storage !== storage) return;
      node.isDiskStalled = this.#stalledDisks.has(id) || (this.slowDisks && this.randomBool(0.9));
      this.sim.time.at(this.now + 1, updateDiskStall);
    };
    updateDiskStall();
  }

  // ---- leadership

  isLeader(id: number): boolean {
    return this.isUp(id) && this.raft(id).role === 'leader';
  }

  /**
   * Runs the simulation until a connected node is leader, for about 5 s at most, and returns the leader with the
   * highest term. Asserts that no term has two leaders.
   */
  waitForLeader(): number {
    for (let attempt = 0; attempt < 10; attempt++) {
      this.run(450 + this.randomInt(100));
      // A deposed leader may not have noticed yet, so there can be leaders of several terms.
      const leaderByTerm = new Map<number, number>();
      for (const id of this.ids) {
        if (!this.isConnected(id) || !this.isLeader(id)) continue;
        const { term } = this.raft(id);
        assert.ok(
          !leaderByTerm.has(term),
          `nodes ${id} and ${leaderByTerm.get(term)} are both leaders of term ${term}\n${this.sim.describe()}`,
        );
        leaderByTerm.set(term, id);
      }
      const highestTerm = Math.max(0, ...leaderByTerm.keys());
      if (highestTerm > 0) return leaderByTerm.get(highestTerm) ?? 0;
    }
    throw new Error(`no leader was elected\n${this.sim.describe()}`);
  }

  /** Asserts that all connected nodes have the same term, and returns it. */
  term(): number {
    const distinctTerms = new Set(this.ids.filter((id) => this.isConnected(id)).map((id) => this.raft(id).term));
    assert.equal(distinctTerms.size, 1, `terms ${[...distinctTerms]}\n${this.sim.describe()}`);
    return [...distinctTerms][0] ?? 0;
  }

  // ---- replication

  /**
   * Proposes a write of a new, unique key on node `id`. Returns null if that node is not a leader.
   *
   * @param bytes - The size of the value stored under the key.
   */
  propose(id: number, bytes = 0): Proposal | null {
    if (!this.isLeader(id)) return null;
    const value = `<#${this.#proposals.length}#>`;
    const frame = putFrame([{ key: value, value: 'x'.repeat(bytes) }], { deadlineMs: PROPOSAL_DEADLINE_MS });
    const { term } = this.raft(id);
    const proposal = { value, nodeId: id, term, requestId: this.#client.send(id, frame) };
    this.#proposals.push(proposal);
    return proposal;
  }

  /**
   * Runs the simulation until the leader has written the proposal to its log, which it does at the end of the current
   * event-loop iteration. Returns the entry's index and term, or null after 20 ms.
   */
  waitForEntryId({ value }: Proposal): EntryId | null {
    for (let ms = 0; ms < 20 && this.log.entryIdOf(value) === null; ms++) this.run(1);
    return this.log.entryIdOf(value);
  }

  /** Returns the number of running replicas that have applied `index`. */
  countApplied(index: number): number {
    return this.ids.filter((id) => this.isUp(id) && this.log.appliedIndexOf(id) >= index).length;
  }

  /** Returns whether at least `replicaCount` replicas have applied the proposal. */
  isAppliedOn({ value }: Proposal, replicaCount: number): boolean {
    const entryId = this.log.entryIdOf(value);
    return entryId !== null && this.log.isApplied(value) && this.countApplied(entryId.index) >= replicaCount;
  }

  /**
   * Runs the simulation until `replicaCount` replicas have applied `index`. Returns false if a node moves past
   * `startTerm` first.
   */
  waitForApplied(index: number, replicaCount: number, startTerm: number): boolean {
    for (let ms = 0; ms < 10_000; ms += 10) {
      if (this.countApplied(index) >= replicaCount) return true;
      if (this.ids.some((id) => this.isUp(id) && this.raft(id).term > startTerm)) return false;
      this.run(10);
    }
    throw new Error(
      `entry ${index} was applied on ${this.countApplied(index)} replicas, expected ${replicaCount}\n${this.sim.describe()}`,
    );
  }

  /**
   * Proposes a write, runs the simulation until `replicaCount` replicas have applied it, and returns its index.
   * Proposes again every 2 s, and throws after 10 s.
   */
  commitOne(replicaCount: number, options: CommitOptions = {}): number {
    const attempt = this.startCommit(replicaCount, options);
    while (attempt.poll() === 0) this.run(5);
    return attempt.poll();
  }

  /**
   * Like `commitOne`, but does not run the simulation. The caller advances time and calls `poll` on the result, which
   * returns 0 until it can return the index.
   */
  startCommit(replicaCount: number, options: CommitOptions = {}): CommitAttempt {
    return new CommitAttempt(this, replicaCount, options);
  }

  // ---- final checks of every scenario

  /**
   * Asserts that every store contains exactly the applied proposals, that every acknowledged write was applied, and
   * that no write with the outcome 'not-applied' was applied. All nodes must be running and connected.
   */
  verify(): void {
    const raft = this.raft(this.waitForLeader());
    this.runUntil(
      () => this.ids.every((id) => this.log.appliedIndexOf(id) === raft.commit),
      'all replicas to apply all committed entries',
    );
    for (const { value, requestId } of this.#proposals) {
      const response = this.#client.responses.get(requestId);
      if (response?.kind === 'written')
        assert.ok(this.log.isApplied(value), `${value} was acknowledged but never applied`);
      if (response?.kind === 'error' && response.error.outcome === 'not-applied')
        assert.ok(!this.log.isApplied(value), `${value} was rejected as not applied, but was applied`);
    }
    for (const id of this.ids) this.#verifyStore(id);
  }

  #verifyStore(id: number): void {
    const allKeys = this.#proposals.map(({ value }) => value);
    for (let from = 0; from < allKeys.length; from += KEYS_PER_READ) {
      const keys = allKeys.slice(from, from + KEYS_PER_READ);
      const response = this.#client.call(id, readFrame(keys, { stale: true }));
      assert.equal(response.kind, 'values');
      const storedValues = response.kind === 'values' ? response.values : [];
      keys.forEach((value, i) => {
        assert.equal(
          storedValues[i] !== undefined,
          this.log.isApplied(value),
          `the store of node ${id} disagrees with the log about ${value}`,
        );
      });
    }
  }

  // ---- network

  /** Returns the traffic sent since `before`, an earlier result of this method, or else since the start. */
  trafficSince(before: TrafficStats = NO_TRAFFIC): TrafficStats {
    const { frames, bytes, messages, rejectedAppends } = this.#sent;
    return {
      frames: frames - before.frames,
      bytes: bytes - before.bytes,
      messages: messages - before.messages,
      rejectedAppends: rejectedAppends - before.rejectedAppends,
    };
  }

  /**
   * Blocks all links of the disconnected nodes. `hub.heal` restores every link and connection of the in-memory network,
   * so after it, those of the nodes that stay disconnected must be broken again.
   */
  #updateLinks(isReconnecting: boolean): void {
    const { hub } = this.sim;
    const pairs = this.ids.flatMap((a) => this.ids.filter((b) => b > a).map((b) => [a, b] as const));
    if (isReconnecting) hub.heal();
    for (const [a, b] of pairs) {
      if (!this.#disconnected.has(a) && !this.#disconnected.has(b)) continue;
      if (isReconnecting) hub.disconnect(a, b);
      hub.partitionOneWay(a, b);
      hub.partitionOneWay(b, a);
    }
  }

  /** Wraps the in-memory network to record each node's endpoint, count traffic and inject message faults. */
  #interceptNetwork(hub: MemoryHub): void {
    const endpoint = hub.endpoint.bind(hub);
    hub.endpoint = (...args) => {
      const network = endpoint(...args);
      this.#endpoints.set(network.id, network);
      return network;
    };
    const transmit = hub.transmit.bind(hub);
    const { onSend } = hub;
    hub.onSend = null; // The hub would call this hook after the injected delay. `transmit` below calls it at send time.
    hub.transmit = (from, to, frame) => {
      onSend?.(from.id, to, frame);
      if (isLinkMeasurement(frame)) return transmit(from, to, frame);
      const messages = raftMessages(frame);
      this.#sent.frames++;
      this.#sent.bytes += frame.length;
      this.#sent.messages += messages.length;
      // In an append reply, `granted` means that the follower accepted the append.
      this.#sent.rejectedAppends += messages.filter((m) => m.type === 'appendReply' && !m.granted).length;
      // Returning true tells the sender that the frame was accepted, even if it is then lost.
      if (messages.some((message) => this.shouldDrop(message))) return true;
      if (messages.length === 0 || !this.unreliable) return transmit(from, to, frame);
      if (this.randomBool(0.1)) return true;
      let delay = this.randomInt(27);
      if (this.longReordering && messages.every(isReply) && this.randomBool(2 / 3))
        delay += 200 + this.randomInt(1 + this.randomInt(2_000));
      this.sim.time.at(this.now + delay, () => transmit(from, to, frame));
      return true;
    };
  }
}

/**
 * Returns whether a frame has only pings and clock readings. Nodes send those at a fixed rate, so `TrafficStats` leaves
 * them out.
 */
function isLinkMeasurement(frame: Uint8Array): boolean {
  if (frame[PEER_KIND_OFFSET] !== PEER_FRAME.controlMessages) return false;
  const messages = decodeControlMessages(frame.subarray(PEER_PREFIX_BYTES));
  return messages.length > 0 && messages.every(({ type }) => ['ping', 'pong', 'readClock', 'clock'].includes(type));
}

/**
 * Returns the Raft messages in a peer frame, if any. The frame consists of a prefix, a head with the messages, and the
 * entries' bytes. The prefix has the head's length at offset 4.
 */
function raftMessages(frame: Uint8Array): readonly Message[] {
  if (frame[PEER_KIND_OFFSET] !== PEER_FRAME.raft) return [];
  const headEnd = PEER_PREFIX_BYTES + new DataView(frame.buffer, frame.byteOffset).getUint32(4, true);
  const decoded = decodeRaftFrame(frame.subarray(PEER_PREFIX_BYTES, headEnd), frame.length - headEnd);
  return decoded.map(({ message }) => message);
}

function isReply({ type }: Message): boolean {
  return type.endsWith('Reply');
}

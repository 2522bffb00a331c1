// The harness of the Raft scenarios: production nodes with one Raft group, in virtual time.
//
// It is modelled on the test harness of the MIT 6.824 labs. `propose` corresponds to their `Start(command)`: it writes
// on one specific node, without forwarding or retries. `commitOne` corresponds to their `one`. A crash is harsher than
// in the labs: it is a power failure, so unsynced writes are lost or torn.
import assert from 'node:assert/strict';
import type { PeerEvents } from '../../../ts/host/peers/events.js';
import type { KvNodeOptions } from '../../../ts/kv/replica.js';
import { decodeRaftFrame, PEER_FRAME, PEER_PREFIX_BYTES } from '../../../ts/proto/peer-frames.js';
import type { Message, RaftNode } from '../../../ts/raft/index.js';
import type { MemoryHub, MemoryNetwork } from '../../../ts/transport/memory-network.js';
import { AgreedLog, type Place } from './agreed-log.js';
import { Agreement, type AgreementOptions } from './agreement.js';
import { codeOf, putFrame, readFrame } from './frames.js';
import { Asker, Simulation } from './simulation.js';

export interface LabOptions {
  readonly seed: number;
  readonly replicas: number;
  readonly options?: Partial<KvNodeOptions>;
}

/** A write that a node accepted while it considered itself the leader. */
export interface Proposal {
  readonly value: string;
  readonly replica: number;
  readonly term: number;
  readonly request: number;
}

/** Counts the traffic that nodes have sent, including traffic that the network dropped. */
export interface Traffic {
  readonly frames: number;
  readonly bytes: number;
  readonly messages: number;
  /** Appends that a follower rejected because they did not match its log. */
  readonly refusals: number;
}

const NO_TRAFFIC: Traffic = { frames: 0, bytes: 0, messages: 0, refusals: 0 };

/** Timeouts that are five times shorter than the defaults, for scenarios that need many leader changes. */
export const QUICK_ELECTIONS: Partial<KvNodeOptions> = { electionTimeoutMs: 200, heartbeatIntervalMs: 20 };

const PROPOSAL_DEADLINE_MS = 60_000;
const READ_KEYS = 1_000;

export class Lab implements AsyncDisposable {
  readonly sim: Simulation;
  readonly ids: readonly number[];
  readonly log = new AgreedLog();
  /** If true, 10% of Raft frames are dropped. The others are delayed by up to 26 ms and may be reordered. */
  unreliable = false;
  /** If true, and `unreliable` is set too, two thirds of the Raft replies are delayed by up to 2.2 s more. */
  longReordering = false;
  /** If true, each disk is stalled 90% of the time. */
  slowDisks = false;
  /** A filter for Raft messages. The network drops a frame if this returns true for any message in it. */
  loses: (message: Message) => boolean = () => false;
  readonly #cut = new Set<number>();
  readonly #stoppedDisks = new Set<number>();
  readonly #endpoints = new Map<number, MemoryNetwork>();
  readonly #proposals: Proposal[] = [];
  readonly #asker: Asker;
  readonly #sent = { ...NO_TRAFFIC } as { -readonly [K in keyof Traffic]: number };

  private constructor({ seed, replicas, options }: LabOptions) {
    this.ids = Array.from({ length: replicas }, (_, i) => i + 1);
    this.sim = new Simulation({ seed, ids: this.ids, ...(options === undefined ? {} : { options }) });
    this.#asker = new Asker(this.sim);
    this.#tapNetwork(this.sim.hub);
  }

  /** Starts all nodes, fully connected. No leader has been elected yet. */
  static async open(options: LabOptions): Promise<Lab> {
    const lab = new Lab(options);
    for (const id of lab.ids) await lab.#boot(id);
    return lab;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.sim[Symbol.asyncDispose]();
  }

  // ---- time and randomness

  get now(): number {
    return this.sim.time.now();
  }

  run(ms: number): void {
    this.sim.run(ms);
  }

  until(is: () => boolean, what: string, ms?: number): void {
    this.sim.until(is, what, ms);
  }

  chance(probability: number): boolean {
    return this.sim.random() < probability;
  }

  /** Returns a random integer from 0 to `n` - 1. */
  below(n: number): number {
    return Math.floor(this.sim.random() * n);
  }

  // ---- nodes

  isUp(id: number): boolean {
    return this.sim.process(id).node !== null;
  }

  isConnected(id: number): boolean {
    return this.isUp(id) && !this.#cut.has(id);
  }

  /** Returns the node id that is `offset` positions after `id`, wrapping around. */
  next(id: number, by = 1): number {
    return ((id - 1 + by) % this.ids.length) + 1;
  }

  raft(id: number): RaftNode {
    const host = this.#endpoints.get(id)?.handler;
    assert.ok(this.isUp(id) && host, `node ${id} is not running`);
    return (host as PeerEvents<unknown>).multiRaft.group.raft;
  }

  disconnect(...ids: readonly number[]): void {
    for (const id of ids) this.#cut.add(id);
    this.#rewire(false);
  }

  connect(...ids: readonly number[]): void {
    for (const id of ids) this.#cut.delete(id);
    this.#rewire(true);
  }

  /** Partitions the network into the given sets of nodes, until `connect` or the next `partition`. */
  partition(...groups: readonly (readonly number[])[]): void {
    this.sim.hub.partition(...groups);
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

  async restart(...ids: readonly number[]): Promise<void> {
    for (const id of ids) await this.start(id);
    this.connect(...ids);
  }

  /** Stalls all disk I/O of the node until `resumeDisk` or the node's next start. */
  stopDisk(id: number): void {
    this.#stoppedDisks.add(id);
    this.sim.process(id).stalled = true;
  }

  resumeDisk(id: number): void {
    this.#stoppedDisks.delete(id);
    this.sim.process(id).stalled = false;
  }

  /** Returns the response to a proposal: 'written', an error code, or '' if there is no response yet. */
  answerTo({ request }: Proposal): string {
    const answer = this.#asker.answers.get(request);
    return answer === undefined ? '' : codeOf(answer);
  }

  async #boot(id: number): Promise<void> {
    this.#stoppedDisks.delete(id);
    await this.sim.start(id);
    const { storage } = this.sim.process(id);
    assert.ok(storage !== null);
    this.log.watch(id, storage, () => this.raft(id));
    const moment = (): void => {
      const process = this.sim.process(id);
      if (process.storage !== storage) return;
      process.stalled = this.#stoppedDisks.has(id) || (this.slowDisks && this.chance(0.9));
      this.sim.time.at(this.now + 1, moment);
    };
    moment();
  }

  // ---- leadership

  leads(id: number): boolean {
    return this.isUp(id) && this.raft(id).role === 'leader';
  }

  /**
   * Runs the simulation until a connected node is leader, for about 5 s at most, and returns the leader with the
   * highest term. Asserts that no term has two leaders.
   */
  leader(): number {
    for (let look = 0; look < 10; look++) {
      this.run(450 + this.below(100));
      const byTerm = new Map<number, number>();
      for (const id of this.ids) {
        if (!this.isConnected(id) || !this.leads(id)) continue;
        const { term } = this.raft(id);
        assert.ok(!byTerm.has(term), `nodes ${id} and ${byTerm.get(term)} are both leaders of term ${term}\n${this.sim.describe()}`);
        byTerm.set(term, id);
      }
      const last = Math.max(0, ...byTerm.keys());
      if (last > 0) return byTerm.get(last) ?? 0;
    }
    throw new Error(`no leader was elected\n${this.sim.describe()}`);
  }

  /** Asserts that all connected nodes have the same term, and returns it. */
  term(): number {
    const terms = new Set(this.ids.filter((id) => this.isConnected(id)).map((id) => this.raft(id).term));
    assert.equal(terms.size, 1, `terms ${[...terms]}\n${this.sim.describe()}`);
    return [...terms][0] ?? 0;
  }

  // ---- replication

  /**
   * Proposes a write of a new, unique key on node `id`. Returns null if that node is not a leader.
   *
   * @param bytes - The size of the value stored under the key.
   */
  propose(id: number, bytes = 0): Proposal | null {
    if (!this.leads(id)) return null;
    const value = `<#${this.#proposals.length}#>`;
    const frame = putFrame([{ key: value, value: 'x'.repeat(bytes) }], { deadlineMs: PROPOSAL_DEADLINE_MS });
    const { term } = this.raft(id);
    const proposal = { value, replica: id, term, request: this.#asker.send(id, frame) };
    this.#proposals.push(proposal);
    return proposal;
  }

  /**
   * Runs the simulation until the leader has written the proposal to its log, which it does at the end of the turn.
   * Returns the entry's id, or null after 20 ms.
   */
  placeOf({ value }: Proposal): Place | null {
    for (let ms = 0; ms < 20 && this.log.placeOf(value) === null; ms++) this.run(1);
    return this.log.placeOf(value);
  }

  /** Returns the number of running replicas that have applied `index`. */
  committedOn(index: number): number {
    return this.ids.filter((id) => this.isUp(id) && this.log.appliedBy(id) >= index).length;
  }

  /** Returns whether at least `replicaCount` replicas have applied the proposal. */
  isOn({ value }: Proposal, replicas: number): boolean {
    const place = this.log.placeOf(value);
    return place !== null && this.log.holds(value) && this.committedOn(place.index) >= replicas;
  }

  /**
   * Runs the simulation until `replicaCount` replicas have applied `index`. Returns false if a node moves past
   * `startTerm` first.
   */
  wait(index: number, replicas: number, startTerm: number): boolean {
    for (let ms = 0; ms < 10_000; ms += 10) {
      if (this.committedOn(index) >= replicas) return true;
      if (this.ids.some((id) => this.isUp(id) && this.raft(id).term > startTerm)) return false;
      this.run(10);
    }
    throw new Error(
      `entry ${index} was applied on ${this.committedOn(index)} replicas, expected ${replicas}\n${this.sim.describe()}`,
    );
  }

  /**
   * Proposes a write, runs the simulation until `replicaCount` replicas have applied it, and returns its index.
   * Proposes again every 2 s, and throws after 10 s.
   */
  one(replicas: number, how: AgreementOptions = {}): number {
    const agreement = this.begin(replicas, how);
    while (agreement.step() === 0) this.run(5);
    return agreement.step();
  }

  /** Like `commitOne`, but does not run the simulation. The caller advances time and calls `poll` on the result. */
  begin(replicas: number, how: AgreementOptions = {}): Agreement {
    return new Agreement(this, replicas, how);
  }

  // ---- final checks of every scenario

  /**
   * Asserts that every store contains exactly the applied proposals, that every acknowledged write was applied, and
   * that no write with the outcome 'not-applied' was applied. All nodes must be running and connected.
   */
  verify(): void {
    const raft = this.raft(this.leader());
    this.until(() => this.ids.every((id) => this.log.appliedBy(id) === raft.commit), 'all replicas to apply all committed entries');
    for (const { value, request } of this.#proposals) {
      const answer = this.#asker.answers.get(request);
      if (answer?.kind === 'written') assert.ok(this.log.holds(value), `${value} was acknowledged but never applied`);
      if (answer?.kind === 'error' && answer.error.outcome === 'not-applied')
        assert.ok(!this.log.holds(value), `${value} was rejected as not applied, but was applied`);
    }
    for (const id of this.ids) this.#verifyStore(id);
  }

  #verifyStore(id: number): void {
    const all = this.#proposals.map(({ value }) => value);
    for (let from = 0; from < all.length; from += READ_KEYS) {
      const keys = all.slice(from, from + READ_KEYS);
      const answer = this.#asker.ask(id, readFrame(keys, { stale: true }));
      assert.equal(answer.kind, 'values');
      const found = answer.kind === 'values' ? answer.values : [];
      keys.forEach((value, i) => {
        assert.equal(found[i] !== undefined, this.log.holds(value), `the store of node ${id} disagrees with the log about ${value}`);
      });
    }
  }

  // ---- network

  /** Returns the traffic sent since the reading `before`, or since the start. */
  traffic(before: Traffic = NO_TRAFFIC): Traffic {
    const { frames, bytes, messages, refusals } = this.#sent;
    return {
      frames: frames - before.frames,
      bytes: bytes - before.bytes,
      messages: messages - before.messages,
      refusals: refusals - before.refusals,
    };
  }

  #rewire(connect: boolean): void {
    const { hub } = this.sim;
    const pairs = this.ids.flatMap((a) => this.ids.filter((b) => b > a).map((b) => [a, b] as const));
    if (connect) hub.heal();
    for (const [a, b] of pairs) {
      if (!this.#cut.has(a) && !this.#cut.has(b)) continue;
      if (connect) hub.disconnect(a, b);
      hub.partitionOneWay(a, b);
      hub.partitionOneWay(b, a);
    }
  }

  #tapNetwork(hub: MemoryHub): void {
    const endpoint = hub.endpoint.bind(hub);
    hub.endpoint = (...args) => {
      const made = endpoint(...args);
      this.#endpoints.set(made.id, made);
      return made;
    };
    const transmit = hub.transmit.bind(hub);
    const { onSend } = hub;
    hub.onSend = null; // Call the hook below instead, when the frame is sent and before any injected delay.
    hub.transmit = (from, to, frame) => {
      onSend?.(from.id, to, frame);
      const messages = raftMessages(frame);
      this.#sent.frames++;
      this.#sent.bytes += frame.length;
      this.#sent.messages += messages.length;
      this.#sent.refusals += messages.filter((m) => m.type === 'appendReply' && !m.granted).length;
      if (messages.some((message) => this.loses(message))) return true;
      if (messages.length === 0 || !this.unreliable) return transmit(from, to, frame);
      if (this.chance(0.1)) return true;
      let delay = this.below(27);
      if (this.longReordering && messages.every(isAnswer) && this.chance(2 / 3))
        delay += 200 + this.below(1 + this.below(2_000));
      this.sim.time.at(this.now + delay, () => transmit(from, to, frame));
      return true;
    };
  }
}

function raftMessages(frame: Uint8Array): readonly Message[] {
  if (frame[12] !== PEER_FRAME.raft) return [];
  const headEnd = PEER_PREFIX_BYTES + new DataView(frame.buffer, frame.byteOffset).getUint32(4, true);
  const decoded = decodeRaftFrame(frame.subarray(PEER_PREFIX_BYTES, headEnd), frame.length - headEnd);
  return decoded.map(({ message }) => message);
}

function isAnswer({ type }: Message): boolean {
  return type.endsWith('Reply');
}

// A simulated cluster that a test advances step by step, and a client that sends raw frames (encoded protocol messages)
// to its nodes.

import { createHash, type Hash } from 'node:crypto';
import { seededRandom } from '../../../ts/base/random.js';
import type { KvNodeOptions } from '../../../ts/kv/kv-node.js';
import type { Requester } from '../../../ts/kv/requester.js';
import { Cluster, type ClusterOptions } from '../../simulation/cluster.js';
import { InvariantChecker } from '../../simulation/invariant-checker.js';
import type { SimulatedNode } from '../../simulation/node.js';
import { type DecodedResponse, decodeResponse } from './frames.js';

export interface SimulationOptions {
  readonly seed: number;
  readonly ids?: readonly number[];
  readonly options?: Partial<KvNodeOptions>;
  readonly labelsOf?: ClusterOptions['labelsOf'];
  readonly clockRateOf?: ClusterOptions['clockRateOf'];
}

/** A simulated cluster that checks the simulator's invariants after every step. */
export class Simulation extends Cluster {
  readonly #trace: Hash = createHash('sha256');
  readonly #invariants: InvariantChecker;

  constructor({ seed, ids = [1, 2, 3], options = {}, labelsOf, clockRateOf = () => 1 }: SimulationOptions) {
    const observer = new InvariantChecker();
    // Scripted tests count log entries and messages, so they record events only on request.
    super({
      ids,
      random: seededRandom(seed),
      options: { recordsEvents: false, ...options },
      labelsOf,
      clockRateOf,
      observer,
    });
    this.#invariants = observer;
    observer.addNodes(...this.nodes);
    // The hub is the in-memory network between the nodes.
    this.hub.onSend = (from, _, frame) => observer.onSend(this.node(from), frame);
    this.hub.onInvalidFrame = (from, to, error) =>
      observer.fail('IntactFrameAccepted', `node ${to} rejected a frame from node ${from}: ${error}`);
    this.hub.onDelivery = (from, to, frame) => this.recordInTrace(`${from}>${to}`, frame);
  }

  static async start(options: SimulationOptions): Promise<Simulation> {
    const simulation = new Simulation(options);
    for (const id of simulation.ids) await simulation.start(id);
    return simulation;
  }

  override addJoiningNode(...args: Parameters<Cluster['addJoiningNode']>): SimulatedNode {
    const node = super.addJoiningNode(...args);
    this.#invariants.addNodes(node);
    return node;
  }

  /** For scenarios outside the fault model, in which Raft's guarantees do not hold. */
  ignoreViolations(): void {
    this.#invariants.fail = () => undefined;
  }

  /** A hash of all delivered frames and responses, with their order and times. Used to check determinism. */
  get traceHash(): string {
    return this.#trace.copy().digest('hex');
  }

  recordInTrace(label: string, bytes: Uint8Array): void {
    this.#trace.update(`${this.time.now()} ${label} `).update(bytes);
  }

  /** Advances virtual time by `ms`, and checks the invariants after each event. */
  run(ms: number): void {
    const end = this.time.now() + ms;
    while (this.time.nextDueAt <= end) {
      this.time.step();
      this.#invariants.check();
    }
    this.time.runTo(end);
  }

  /** Runs the simulation until `condition` is true. Throws after `ms` of virtual time. */
  runUntil(condition: () => boolean, description: string, ms = 20_000): void {
    const end = this.time.now() + ms;
    while (!condition()) {
      if (this.time.now() > end)
        throw new Error(`timed out after ${ms} ms waiting for: ${description}\n${this.describe()}`);
      this.run(1);
    }
  }

  waitForLeader(among: readonly number[] = this.ids): number {
    this.runUntil(() => this.leader(among) !== 0, 'a leader');
    return this.leader(among);
  }
}

/** Sends raw request frames to a node's key-value service, and stores the responses by request id. */
export class FrameClient implements Requester {
  /** Set to false to simulate a disconnect, after which nodes send no further responses. */
  alive = true;
  readonly responses = new Map<number, DecodedResponse>();
  /** The kinds of the frames that a node sent on its own initiative, with request id 0. */
  readonly unsolicitedFrameKinds: number[] = [];
  readonly #simulation: Simulation;
  #nextRequestId = 1;

  constructor(simulation: Simulation) {
    this.#simulation = simulation;
  }

  /** Called by a node to deliver a frame to this client. */
  reply(frame: Uint8Array): void {
    this.#simulation.recordInTrace('answer', frame);
    // The frame header has the kind at byte 0 and the request id at byte 8.
    const requestId = new DataView(frame.buffer, frame.byteOffset).getUint32(8, true);
    const response = decodeResponse(frame);
    if (requestId === 0) this.unsolicitedFrameKinds.push(frame[0] ?? 0);
    else if (this.responses.has(requestId)) throw new Error(`request ${requestId} received two responses`);
    else this.responses.set(requestId, response);
  }

  /** Sends a request without waiting, and returns its request id. */
  send(nodeId: number, frame: Buffer): number {
    const requestId = this.#nextRequestId++;
    frame.writeUInt32LE(requestId, 8);
    this.#simulation.kvNode(nodeId).service.handle(frame, this);
    frame.fill(0xff); // overwrite the frame: the service must not use it after the call
    return requestId;
  }

  /** Sends a request, and runs the simulation until the response arrives. */
  call(nodeId: number, frame: Buffer): DecodedResponse {
    const requestId = this.send(nodeId, frame);
    this.#simulation.runUntil(
      () => this.responses.has(requestId),
      `a response to request ${requestId} from node ${nodeId}`,
    );
    const response = this.responses.get(requestId);
    if (response === undefined) throw new Error('no response');
    return response;
  }
}

/** Makes the node's storage report a full disk. Returns a function that undoes this. */
export function fillDisk(simulation: Simulation, id: number): () => void {
  const { storage } = simulation.node(id);
  if (storage === null) throw new Error(`node ${id} is not running`);
  const poll = storage.poll.bind(storage);
  storage.poll = () => Object.assign(poll(), { diskFull: true, roomBytes: 0 });
  return () => {
    storage.poll = poll;
  };
}

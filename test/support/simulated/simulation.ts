// A simulated cluster that a test advances step by step, and a client that sends raw frames to its nodes.

import { createHash, type Hash } from 'node:crypto';
import { seededRandom } from '../../../ts/base/random.js';
import type { KvNodeOptions } from '../../../ts/kv/replica.js';
import type { Requester } from '../../../ts/kv/requester.js';
import { Cluster } from '../../simulation/cluster.js';
import type { Replica } from '../../simulation/replica.js';
import { Watch } from '../../simulation/watch.js';
import { type Answer, readAnswer } from './frames.js';

export interface SimulationOptions {
  readonly seed: number;
  readonly ids?: readonly number[];
  readonly options?: Partial<KvNodeOptions>;
}

/** A simulated cluster that checks the simulator's invariants after every step. */
export class Simulation extends Cluster {
  readonly #trace: Hash = createHash('sha256');
  readonly #watch: Watch;

  constructor({ seed, ids = [1, 2, 3], options = {} }: SimulationOptions) {
    const watch = new Watch();
    super({ ids, random: seededRandom(seed), options, watch });
    this.#watch = watch;
    watch.add(...this.replicas);
    watch.onChecked = (replica) => replica.noteRepair();
    this.hub.onSend = (from, _, frame) => watch.sent(this.process(from), frame);
    this.hub.onInvalidFrame = (from, to, error) => watch.fail('NoGarbage', `node ${to} rejected a frame from node ${from}: ${error}`);
    this.hub.onDelivery = (from, to, frame) => this.note(`${from}>${to}`, frame);
  }

  static async start(options: SimulationOptions): Promise<Simulation> {
    const simulation = new Simulation(options);
    for (const id of simulation.ids) await simulation.start(id);
    return simulation;
  }

  override add(...args: Parameters<Cluster['add']>): Replica {
    const replica = super.add(...args);
    this.#watch.add(replica);
    return replica;
  }

  /** A hash of all delivered frames and responses, with their order and times. Used to check determinism. */
  get traceHash(): string {
    return this.#trace.copy().digest('hex');
  }

  note(what: string, bytes: Uint8Array): void {
    this.#trace.update(`${this.time.now()} ${what} `).update(bytes);
  }

  run(ms: number): void {
    const end = this.time.now() + ms;
    while (this.time.nextDueAt <= end) {
      this.time.step();
      this.#watch.check();
    }
    this.time.runTo(end);
  }

  /** Runs the simulation until `condition` is true. Throws after `ms` of virtual time. */
  until(is: () => boolean, what: string, ms = 20_000): void {
    const end = this.time.now() + ms;
    while (!is()) {
      if (this.time.now() > end) throw new Error(`timed out after ${ms} ms waiting for: ${what}\n${this.describe()}`);
      this.run(1);
    }
  }

  untilLeader(among: readonly number[] = this.ids): number {
    this.until(() => this.leader(among) !== 0, 'a leader');
    return this.leader(among);
  }
}

/** Sends raw request frames to a node's key-value service, and stores the responses by request id. */
export class Asker implements Requester {
  alive = true;
  readonly answers = new Map<number, Answer>();
  readonly others: number[] = [];
  readonly #simulation: Simulation;
  #next = 1;

  constructor(simulation: Simulation) {
    this.#simulation = simulation;
  }

  reply(frame: Uint8Array): void {
    this.#simulation.note('answer', frame);
    const request = new DataView(frame.buffer, frame.byteOffset).getUint32(8, true);
    const answer = readAnswer(frame);
    if (request === 0) this.others.push(frame[0] ?? 0);
    else if (this.answers.has(request)) throw new Error(`request ${request} received two responses`);
    else this.answers.set(request, answer);
  }

  /** Sends a request without waiting, and returns its request id. */
  send(to: number, frame: Buffer): number {
    const request = this.#next++;
    frame.writeUInt32LE(request, 8);
    this.#simulation.node(to).service.handle(frame, this);
    frame.fill(0xff); // overwrite the frame: the service must not use it after the call
    return request;
  }

  /** Sends a request, and runs the simulation until the response arrives. */
  ask(to: number, frame: Buffer): Answer {
    const request = this.send(to, frame);
    this.#simulation.until(() => this.answers.has(request), `a response to request ${request} from node ${to}`);
    const answer = this.answers.get(request);
    if (answer === undefined) throw new Error('no response');
    return answer;
  }
}

/** Makes the node's storage report a full disk. Returns a function that undoes this. */
export function fillDisk(simulation: Simulation, id: number): () => void {
  const { storage } = simulation.process(id);
  if (storage === null) throw new Error(`node ${id} is not running`);
  const poll = storage.poll.bind(storage);
  storage.poll = () => Object.assign(poll(), { diskFull: true });
  return () => {
    storage.poll = poll;
  };
}

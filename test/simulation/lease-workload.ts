// The workload of runs with read leases. It reads the main workload's keys on random nodes as an embedding application
// does: directly from the storage engine, or with a frame. All reads join the main history. It also changes the
// setting.
import { Prng } from '../../ts/simulation/prng.js';
import { decodeResponse, readFrame } from '../support/simulated/frames.js';
import { withGroup } from '../support/simulated/shards.js';
import type { SimulationContext } from './faults/context.js';
import type { HistoryRecorder, Output } from './linearizability/history.js';
import { sendFrame, sendMembershipRequest } from './members/admin-requests.js';
import type { SimulatedNode } from './node.js';
import { READ_LEASE_DURATIONS_MS } from './options.js';

const READ_EVERY_MS = 15;
const SETTING_EVERY_MS = 3_000;
const VALUE_BYTES_MAX = 4_096;
/** Reads overlap, so each has its own caller id in the history. These ids are above those of the main workload. */
const FIRST_CALLER = 10_000;

interface LeaseWorkloadDeps {
  readonly sim: SimulationContext;
  readonly history: HistoryRecorder;
  readonly keys: readonly string[];
  readonly groupOf: (key: string) => number;
}

export class LeaseWorkload {
  readonly #deps: LeaseWorkloadDeps;
  readonly #prng: Prng;
  #nextCaller = FIRST_CALLER;

  constructor(deps: LeaseWorkloadDeps) {
    this.#deps = deps;
    this.#prng = new Prng(deps.sim.options.seed, 'lease workload');
  }

  /** Runs until the safety phase ends. */
  start(): void {
    if (this.#deps.sim.options.readLeaseMs === 0) return;
    this.#repeat(READ_EVERY_MS, () => this.#read());
    this.#repeat(SETTING_EVERY_MS, () => this.#changeSetting());
  }

  #repeat(meanPauseMs: number, work: () => void): void {
    const { sim } = this.#deps;
    sim.schedule(this.#prng.exponential(meanPauseMs), () => {
      if (sim.isHealed) return;
      work();
      this.#repeat(meanPauseMs, work);
    });
  }

  #changeSetting(): void {
    const { sim } = this.#deps;
    const ms = this.#prng.chance(0.25) ? 0 : this.#prng.pick(READ_LEASE_DURATIONS_MS);
    sendMembershipRequest(sim, { type: 'readLease', ms }, (response) => {
      if (response?.kind === 'members') sim.report({ event: 'lease-setting-changed', isOn: ms > 0 });
    });
  }

  #read(): void {
    const node = this.#prng.pick(this.#deps.sim.nodes);
    const key = this.#prng.pick(this.#deps.keys);
    // A pause stops only the node's thread, but a suspend also stops the application.
    if (!node.running || node.clock?.isSuspended === true) return;
    if (this.#prng.chance(0.25) || !this.#readDirectly(node, key)) this.#readByFrame(node, key);
  }

  /** Tries each of the node's groups, as a thread with an outdated shard map might. Returns false if all miss. */
  #readDirectly(node: SimulatedNode, key: string): boolean {
    const { sim, history } = this.#deps;
    for (const { group, raft } of node.tracker.all) {
      const output = readLeased(node, group, key);
      if (output === undefined) continue;
      history.returned(this.#recordCall(key), output, sim.now());
      const role = raft?.conf.isVoter(raft.id) === false ? 'learner' : raft?.role;
      sim.report({ event: 'leased-read', role, isPaused: node.clock?.paused });
      return true;
    }
    return false;
  }

  #readByFrame(node: SimulatedNode, key: string): void {
    const { sim, history, groupOf } = this.#deps;
    const operation = this.#recordCall(key);
    sendFrame(sim, node, withGroup(groupOf(key), readFrame([key])), (frame) => {
      const response = frame === null ? undefined : decodeResponse(frame);
      if (response?.kind === 'values') history.returned(operation, outputOf(response.values[0]), sim.now());
      else history.failed(operation, 'not-applied', sim.now());
    });
  }

  #recordCall(key: string): number {
    return this.#deps.history.call(this.#nextCaller++, { op: 'get', keys: [key] }, this.#deps.sim.now());
  }
}

/** Reads a key under the node's lease, without its event loop. Returns undefined for a miss. */
export function readLeased({ storage }: SimulatedNode, group: number, key: string): Output | undefined {
  if (storage === null || storage.failure() !== undefined) return undefined;
  const out = Buffer.allocUnsafe(VALUE_BYTES_MAX);
  const lookup = storage.stateMachine.getLeased(group, Buffer.from(key), out);
  if (lookup.kind === 'absent') return outputOf(undefined);
  return lookup.kind === 'written' ? outputOf(out.toString('utf8', 0, lookup.bytes)) : undefined;
}

function outputOf(value: string | undefined): Output {
  return { entries: [value === undefined ? null : { value }] };
}

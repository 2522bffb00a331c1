// Runs continuous backup to a slow and unreliable target, while a writer creates numbered keys, one after the other.
// After the run, restore-check.ts restores some points and checks this invariant:
//
// RestorePointExact: a restore point has the first n keys, for some n. They include every key that was acknowledged
// before the point started, and none whose write began after its time.
import { EraftError } from '../../ts/base/errors.js';
import { Prng } from '../../ts/simulation/prng.js';
import type { MemoryTarget } from '../support/memory-target.js';
import type { WorkloadDeps } from './client-loops.js';
import type { SimulationContext } from './faults/context.js';
import { HttpClient } from './http-client.js';
import { sendMembershipRequest } from './members/admin-requests.js';
import { clientAddressOf, type SimulatedNode } from './node.js';

/** Gives a restore point each second. */
const SETTING = { target: '/memory', fullEveryMs: 4_000, retentionMs: 6_000 };
const WRITE_PAUSE_MS = 150;
const TARGET_LATENCY_MS = 20;
const UPLOAD_FAILURE_CHANCE = 0.2;

/** The Unix times of one write. */
interface WriteTimes {
  readonly beganAtMs: number;
  acknowledgedAtMs?: number;
}

export interface BackupHistory {
  readonly target: MemoryTarget;
  readonly writes: readonly WriteTimes[];
  /** If true, the times of the restore points may be wrong. */
  readonly hadWrongClock: boolean;
}

/** Consecutive keys are far apart, so that they can be in different shards. */
export const pointKey = (index: number): string => `${index % 2 === 0 ? '0' : 'n'}~point-${index}`;

export class ContinuousBackupWorkload {
  readonly #deps: WorkloadDeps;
  readonly #sim: SimulationContext;
  readonly #target: MemoryTarget;
  readonly #writes: WriteTimes[] = [];
  /** Includes the nodes that have been removed. */
  readonly #nodes = new Set<SimulatedNode>();
  #acknowledged = 0;

  constructor(deps: WorkloadDeps, sim: SimulationContext, target: MemoryTarget) {
    this.#deps = deps;
    this.#sim = sim;
    this.#target = target;
  }

  get history(): BackupHistory {
    const hadWrongClock = [...this.#nodes, ...this.#sim.nodes].some(({ wallClock }) => wallClock.wasWrong);
    return { target: this.#target, writes: this.#writes, hadWrongClock };
  }

  start(): void {
    const { options, network, loops, nodes, report } = this.#deps;
    if (!options.backupWorkload) return;
    const prng = new Prng(options.seed, 'continuous backup');
    this.#target.intercept = async (operation, name) => {
      await loops.sleep(TARGET_LATENCY_MS);
      if (operation !== 'put') return;
      if (!loops.isStopped && prng.chance(UPLOAD_FAILURE_CHANCE)) throw new EraftError('ERAFT_IO', 'the upload failed');
      if (name.endsWith('.incremental')) report({ event: 'incremental-backup' });
    };
    const addresses = nodes().map(({ machineId }) => clientAddressOf(machineId));
    const http = new HttpClient({ ...loops.processOf(1), network, prng, addresses, timeoutMs: options.timeoutMs });
    loops.start(WRITE_PAUSE_MS, () => this.#write(http));
    this.#enable();
  }

  #enable(): void {
    const sim = this.#sim;
    sim.schedule(WRITE_PAUSE_MS, () => {
      if (sim.isHealed) return;
      if (sim.cluster.leader() === 0) this.#enable();
      else
        sendMembershipRequest(sim, { type: 'backup', setting: SETTING }, (response) => {
          if (response?.kind !== 'members') this.#enable();
        });
    });
  }

  /** Sends the next write. If it fails, the next call repeats it. */
  async #write(http: HttpClient): Promise<void> {
    const { time, nodes } = this.#sim.cluster;
    for (const node of nodes) this.#nodes.add(node);
    const index = this.#acknowledged;
    const times = this.#writes[index] ?? { beganAtMs: time.unixMs() };
    this.#writes[index] = times;
    await http.write({ op: 'increment', key: pointKey(index), by: 1 }, `point-${index}`);
    times.acknowledgedAtMs = time.unixMs();
    this.#acknowledged++;
  }
}

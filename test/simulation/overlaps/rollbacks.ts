// Copies the data directories of an operation's nodes, and later restores a copy during or after an operation.
//
// A node is promised to detect a rollback only if it first reaches a peer that knows a newer state
// (docs/explanation/limitations.md). A copy is therefore restored only while each running peer knows one. If a peer
// without that knowledge starts before the rollback is detected, the node is stopped for good instead.
import type { Prng } from '../../../ts/simulation/prng.js';
import type { SimulationContext } from '../faults/context.js';
import type { SimulatedNode } from '../node.js';

/** Each copy costs a restart, and few runs can afford the loss of more than one log. */
const COPIES_MAX = 3;
/** The least ages at which a copy is restored. An older copy has missed whole operations. */
const COPY_AGES_MS = [0, 1_000, 4_000];
/** The mean time between the attempts to restore a copy regardless of any operation. */
const RESTORE_EVERY_MS = 1_000;
/** The mean time for which a node is down. It is short, so that the node returns during the same phase. */
const DOWN_MS = 100;

export interface RollbacksDeps {
  readonly sim: SimulationContext;
  readonly prng: Prng;
  /** Stops the node permanently. */
  readonly discard: (node: SimulatedNode) => Promise<void>;
  readonly onRestored: () => void;
  readonly trace: (text: string) => void;
}

type PeerTest = (peer: SimulatedNode) => boolean;

export class Rollbacks {
  readonly #deps: RollbacksDeps;
  /** The nodes that have yet to record their rollback, each with the test for the peers that reveal it. */
  readonly #undetected = new Map<SimulatedNode, PeerTest>();
  readonly #restorableAt = new WeakMap<SimulatedNode, number>();

  constructor(deps: RollbacksDeps) {
    this.#deps = deps;
  }

  /** Restores the copy of one of the nodes, or else copies one. Prefers the first. Returns false if it does neither. */
  start(nodes: readonly SimulatedNode[]): boolean {
    return nodes.some((node) => this.#tryRestore(node)) || nodes.some((node) => this.#tryCopy(node));
  }

  #tryCopy(node: SimulatedNode): boolean {
    const { sim, prng, trace } = this.#deps;
    if (!node.running || !node.hasBeenMember || node.hasCopy || sim.faultBudget.isLost(node)) return false;
    if (sim.nodes.filter(({ hasCopy }) => hasCopy).length >= COPIES_MAX) return false;
    // An open disk cannot be copied, so a copy that is taken just after a restart stands in for a live snapshot.
    const isLiveSnapshot = prng.chance(0.75);
    if (isLiveSnapshot) sim.killAndRestart(node, 'power', /* restartAfterMs */ 0);
    else sim.killAndRestart(node, prng.pick(['power', 'process']), prng.exponential(DOWN_MS));
    sim.enqueueTask(async () => (isLiveSnapshot ? node.copyDirectoryAfterStart() : node.copyDirectory()));
    trace(`the data directory of the ${isLiveSnapshot ? 'running' : 'stopped'} node ${node.id} is copied`);
    this.#restorableAt.set(node, sim.now() + prng.pick(COPY_AGES_MS));
    this.#scheduleRestore(node);
    return true;
  }

  #scheduleRestore(node: SimulatedNode): void {
    const { sim, prng } = this.#deps;
    sim.schedule(prng.exponential(RESTORE_EVERY_MS), () => {
      if (!sim.isHealed && node.hasCopy && !this.#tryRestore(node)) this.#scheduleRestore(node);
    });
  }

  #tryRestore(node: SimulatedNode): boolean {
    const { sim, prng, trace, onRestored } = this.#deps;
    if (!node.hasCopy || sim.now() < (this.#restorableAt.get(node) ?? 0)) return false;
    if (!sim.faultBudget.canDamageLog(node, sim.options.replicasMin)) return false;
    const reveals = node.rollbackTest();
    if (!this.#livePeersOf(node).every(reveals)) return false;
    sim.faultBudget.markLost(node);
    this.#undetected.set(node, reveals);
    sim.killAndRestart(node, prng.pick(['power', 'process']), prng.exponential(DOWN_MS));
    sim.enqueueTask(async () => {
      node.rollBack();
      node.hasLostDurablePosition = !node.hasLostIncarnation;
      trace(
        `node ${node.id} is rolled back to a copy that ${node.hasLostIncarnation ? 'lacks' : 'has'} its incarnation`,
      );
    });
    sim.report({ event: 'old-copy-restored' });
    onRestored();
    return true;
  }

  #livePeersOf(node: SimulatedNode): SimulatedNode[] {
    return this.#deps.sim.nodes.filter((peer) => peer !== node && (peer.running || peer.startup !== null));
  }

  /** Called before the start of any node is queued. */
  onStartRequested(starting: SimulatedNode): void {
    const { sim, discard, trace } = this.#deps;
    for (const [node, reveals] of this.#undetected) {
      const isRecorded = node.hasRefusedToStart || node.failure?.code === 'ERAFT_LOG_LOST';
      const isPending = !isRecorded && sim.nodes.includes(node);
      if (isPending && (starting === node ? this.#livePeersOf(node) : [starting]).every(reveals)) continue;
      this.#undetected.delete(node);
      if (!isPending) continue;
      trace(`node ${node.id} is discarded, because a peer cannot reveal its rollback`);
      sim.enqueueTask(() => discard(node));
    }
  }
}

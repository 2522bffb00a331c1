import { toJoinResult } from '../embed/join.js';
import type { Fault } from './options.js';
import { ignoreEraftError, retryUntilSuccess } from './retry.js';
import type { BootstrapOptions, SimulatedNode } from './simulated-node.js';
import type { World } from './world.js';

/** The mean time between the starts of two faults. */
const FAULT_INTERVAL_MS = 700;
/** The mean duration of a fault. */
const FAULT_DURATION_MS = 600;
/** The probability that a fault is aimed at the leader instead of a random node. */
const LEADER_VICTIM_PROBABILITY = 0.3;

/** Injects random faults, which may overlap. Each fault heals itself after a random time. */
export class Nemesis {
  /** How often each kind of fault has been injected. */
  readonly counts: Partial<Record<Fault, number>> = {};
  readonly #world: World;
  readonly #nodes: Set<SimulatedNode>;
  readonly #addNode: (bootstrap: BootstrapOptions) => SimulatedNode;
  #isReplacing = false;

  /** @param addNode - Creates a node and adds it to `nodes`. */
  constructor(world: World, nodes: Set<SimulatedNode>, addNode: (bootstrap: BootstrapOptions) => SimulatedNode) {
    this.#world = world;
    this.#nodes = nodes;
    this.#addNode = addNode;
  }

  /** Starts faults of the given kinds until the virtual time `until`. Resolves when all of them have healed. */
  async injectFaults(kinds: readonly Fault[], until: number): Promise<void> {
    const { prng, time, trace } = this.#world;
    const faults: Promise<void>[] = [];
    for (;;) {
      await this.#world.sleep(Math.min(prng.exponential(FAULT_INTERVAL_MS), until - time.now() + 1));
      if (time.now() >= until) break;
      const running = this.#runningNodes;
      if (running.length === 0 || kinds.length === 0) continue;
      const fault = prng.pick(kinds);
      if (fault === 'replace' && this.#isReplacing) continue;
      const leader = running.find(({ process }) => process?.node.service.role === 'leader');
      const victim = leader !== undefined && prng.chance(LEADER_VICTIM_PROBABILITY) ? leader : prng.pick(running);
      trace.recordEvent(`${fault}, at node ${victim.id}`);
      this.counts[fault] = (this.counts[fault] ?? 0) + 1;
      const healed = this.#injectors[fault](victim);
      this.#world.spawn(healed);
      faults.push(healed);
    }
    await Promise.all(faults);
  }

  get #runningNodes(): SimulatedNode[] {
    return [...this.#nodes].filter(({ process }) => process !== null);
  }

  /** Each function injects one kind of fault (see `FAULTS` in options.ts), and resolves when it has healed. */
  readonly #injectors: Readonly<Record<Fault, (victim: SimulatedNode) => Promise<void>>> = {
    crash: async (victim) => {
      await victim.crash();
      await this.#sleepForFaultDuration();
      if (this.#nodes.has(victim)) await victim.start();
    },
    blackout: async () => {
      await Promise.all(this.#runningNodes.map(this.#injectors.crash));
    },
    partition: async ({ id }) => {
      const { hub, prng } = this.#world;
      const others = [...this.#nodes].map((other) => other.id).filter((other) => other !== id);
      const allLinks = others.flatMap((other) => [[id, other] as const, [other, id] as const]);
      // Cut all of the links two times out of three, and otherwise about half of them.
      const links = prng.subset(allLinks, prng.pick([1, 1, 0.5]));
      for (const link of links) hub.partitionOneWay(...link);
      await this.#sleepForFaultDuration();
      for (const link of links) hub.healOneWay(...link);
    },
    pause: async (victim) => {
      victim.process?.clock.pause();
      await this.#sleepForFaultDuration();
      victim.resume();
    },
    loss: async () => {
      this.#world.networkFaults.isLossy = true;
      await this.#sleepForFaultDuration();
      this.#world.networkFaults.isLossy = false;
    },
    // The victim's disk hangs.
    stall: async (victim) => {
      victim.isStalled = true;
      await this.#sleepForFaultDuration();
      victim.isStalled = false;
    },
    // Transfers leadership to the victim.
    lead: async ({ id, process }) => {
      await Promise.race([
        process?.runtime.journalStore.cluster.lead(id).catch(ignoreEraftError),
        this.#sleepForFaultDuration(),
      ]);
    },
    replace: async (victim) => {
      this.#isReplacing = true;
      const replacement = this.#addNode({
        peerListen: `new-node-${this.counts.replace}:2470`,
        join: async (request) => {
          const response = await retryUntilSuccess(this.#world, this.#nodes, ({ journalStore }) =>
            journalStore.cluster.join(request),
          );
          return toJoinResult(response, request);
        },
      });
      await replacement.start();
      await retryUntilSuccess(this.#world, this.#nodes, ({ journalStore }) =>
        journalStore.cluster.replace(victim.id, replacement.id, { force: true }),
      );
      // If a crash fault has stopped the victim, wait for its restart, which must not find the disk deleted.
      while (victim.process === null) await this.#sleepForFaultDuration();
      this.#nodes.delete(victim);
      await victim.destroy();
      this.#isReplacing = false;
    },
  };

  #sleepForFaultDuration(): Promise<void> {
    return this.#world.sleep(this.#world.prng.exponential(FAULT_DURATION_MS));
  }
}

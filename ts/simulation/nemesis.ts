import { EraftError } from '../base/errors.js';
import { joinedOf } from '../embed/joining.js';
import type { StateMachineRuntime } from '../engine/engine.js';
import { type Computer, type Origin, TIMEOUT_MS } from './computer.js';
import type { Fault } from './options.js';
import type { World } from './world.js';

/** The mean time between the starts of two faults. */
const CALM_MS = 700;
const FAULT_MS = 600;

/** Injects random faults, which may overlap. Each fault heals itself after a random time. */
export class Nemesis {
  readonly counts: Partial<Record<Fault, number>> = {};
  readonly #world: World;
  readonly #computers: Set<Computer>;
  readonly #add: (origin: Origin) => Computer;
  #isReplacing = false;

  /** @param addNode - Creates a node and adds it to `nodes`. */
  constructor(world: World, computers: Set<Computer>, add: (origin: Origin) => Computer) {
    this.#world = world;
    this.#computers = computers;
    this.#add = add;
  }

  /** Starts faults until the virtual time `until`. Resolves when all of them have healed. */
  async rage(until: number): Promise<void> {
    const { chance, time, settings, trace } = this.#world;
    const faults: Promise<void>[] = [];
    for (;;) {
      await this.#world.sleep(Math.min(chance.exponential(CALM_MS), until - time.now() + 1));
      if (time.now() >= until) break;
      const running = this.#running;
      if (running.length === 0 || settings.faults.length === 0) continue;
      const fault = chance.pick(settings.faults);
      if (fault === 'replace' && this.#isReplacing) continue;
      const leader = running.find(({ process }) => process?.node.service.role === 'leader');
      const victim = leader !== undefined && chance.chance(0.3) ? leader : chance.pick(running);
      trace.note(`${fault}, at replica ${victim.id}`);
      this.counts[fault] = (this.counts[fault] ?? 0) + 1;
      const over = this.#faults[fault](victim);
      this.#world.spawn(over);
      faults.push(over);
    }
    await Promise.all(faults);
  }

  /**
   * Retries `operation` on randomly chosen nodes until it succeeds.
   *
   * @param candidates - The nodes to choose from. Default: all nodes.
   */
  async insist<T>(ask: (engine: StateMachineRuntime) => Promise<T>, among?: readonly Computer[]): Promise<T> {
    const world = this.#world;
    for (;;) {
      const engine = world.chance.pick(among ?? [...this.#computers]).process?.engine;
      const asked = engine && ask(engine).then((value) => ({ value }), tolerate);
      // The attempt never settles if its process crashes, so race it against a timeout.
      const answer = await Promise.race([asked, world.sleep(2 * TIMEOUT_MS)]);
      if (answer) return answer.value;
      await world.sleep(50);
    }
  }

  get #running(): Computer[] {
    return [...this.#computers].filter(({ process }) => process !== null);
  }

  readonly #faults: Readonly<Record<Fault, (victim: Computer) => Promise<void>>> = {
    crash: async (victim) => {
      await victim.crash();
      await this.#aWhile();
      if (this.#computers.has(victim)) await victim.start();
    },
    blackout: async () => {
      await Promise.all(this.#running.map(this.#faults.crash));
    },
    partition: async ({ id }) => {
      const { hub, chance } = this.#world;
      const others = [...this.#computers].map((other) => other.id).filter((other) => other !== id);
      const all = others.flatMap((other) => [[id, other] as const, [other, id] as const]);
      const ways = chance.subset(all, chance.pick([1, 1, 0.5]));
      for (const way of ways) hub.partitionOneWay(...way);
      await this.#aWhile();
      for (const way of ways) hub.healOneWay(...way);
    },
    pause: async (victim) => {
      victim.process?.clock.pause();
      await this.#aWhile();
      victim.resume();
    },
    loss: async () => {
      this.#world.weather.bad = true;
      await this.#aWhile();
      this.#world.weather.bad = false;
    },
    stall: async (victim) => {
      victim.isStalled = true;
      await this.#aWhile();
      victim.isStalled = false;
    },
    lead: async ({ id, process }) => {
      await Promise.race([process?.engine.journalStore.cluster.lead(id).catch(tolerate), this.#aWhile()]);
    },
    replace: async (victim) => {
      this.#isReplacing = true;
      const newcomer = this.#add({
        peerListen: `newcomer-${this.counts.replace}:2470`,
        join: async (asked) => joinedOf(await this.insist(({ journalStore }) => journalStore.cluster.join(asked)), asked),
      });
      await newcomer.start();
      await this.insist(({ journalStore }) => journalStore.cluster.replace(victim.id, newcomer.id));
      while (victim.process === null) await this.#aWhile(); // wait for a pending restart
      this.#computers.delete(victim);
      await victim.scrap();
      this.#isReplacing = false;
    },
  };

  #aWhile(): Promise<void> {
    return this.#world.sleep(this.#world.chance.exponential(FAULT_MS));
  }
}

function tolerate(error: unknown): undefined {
  if (!EraftError.is(error)) throw error;
}

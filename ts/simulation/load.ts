import { copyBytes, demandBytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import type { StateMachineRuntime } from '../engine/engine.js';
import { Chance } from './chance.js';
import { ID_BYTES } from './options.js';
import type { Referee } from './referee.js';
import type { ProcessClock } from './virtual-clock.js';
import type { World } from './world.js';

const CALLERS = 2;
const BURST_MAX = 3;
const THINK_MS = 30;
/** The limit per node. */
export const COMMANDS_IN_FLIGHT_MAX = CALLERS * BURST_MAX;

/** Simulated callers on every node, which propose commands, run queries and check the responses. */
export class Load {
  isOver = false;
  readonly #world: World;
  readonly #referee: Referee;
  readonly #dice: Chance;
  #commands = 0;

  constructor(world: World, referee: Referee) {
    this.#world = world;
    this.#referee = referee;
    this.#dice = new Chance(world.settings.seed, 'user');
  }

  /** Starts the callers of one process. They stop when the process ends. */
  begin(engine: StateMachineRuntime, clock: ProcessClock): void {
    for (let i = 0; i < CALLERS; i++) this.#world.spawn(this.#call(engine, clock));
  }

  async #call(engine: StateMachineRuntime, clock: ProcessClock): Promise<void> {
    const { chance, settings } = this.#world;
    for (;;) {
      await new Promise<void>((resolve) => clock.after(chance.exponential(THINK_MS), resolve));
      if (this.isOver) return;
      if (settings.question !== undefined && chance.chance(0.3)) await this.#ask(engine, settings.question(this.#dice));
      else await Promise.all(Array.from({ length: 1 + chance.below(BURST_MAX) }, () => this.#propose(engine)));
    }
  }

  async #propose(engine: StateMachineRuntime): Promise<void> {
    const { settings, counts } = this.#world;
    const command = settings.command(this.#dice);
    demandBytes(command, 'command');
    const numbered = Buffer.concat([Buffer.alloc(ID_BYTES), copyBytes(command)]);
    const bytes = numbered.length - ID_BYTES;
    if (bytes > settings.commandBytesMax) throw new RangeError(`a command has ${bytes} bytes, more than commandBytesMax (${settings.commandBytesMax}). Raise commandBytesMax`);
    const id = ++this.#commands;
    numbered.writeUInt32LE(id);
    try {
      const result = await engine.propose(numbered);
      if (result !== id) this.#world.fail('consistency', `command ${id} received the result of command ${result}`);
      counts.acknowledged += 1;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      if (error.outcome === 'not-applied') this.#referee.decide(id, 'refused');
    }
  }

  async #ask(engine: StateMachineRuntime, question: unknown): Promise<void> {
    const consistency = this.#world.chance.pick(['linearizable', 'linearizable', 'stale'] as const);
    const least = consistency === 'stale' ? 0 : this.#referee.count;
    try {
      const seen = Number(await engine.query(question, { consistency }));
      if (seen < least) this.#world.fail('consistency', `a linearizable query observed ${seen} commands, but ${least} were applied before it started`);
      this.#world.counts.answered += 1;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
    }
  }
}

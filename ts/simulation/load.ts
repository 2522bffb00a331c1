import { copyBytes, demandBytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import type { Engine } from '../engine/engine.js';
import { Chance } from './chance.js';
import { ID_BYTES } from './options.js';
import type { Referee } from './referee.js';
import type { ProcessClock } from './virtual-clock.js';
import type { World } from './world.js';

const CALLERS = 2;
const BURST_MAX = 3;
const THINK_MS = 30;
/** Of one replica. */
export const COMMANDS_IN_FLIGHT_MAX = CALLERS * BURST_MAX;

/** Callers in each process, who propose and ask, and check what they are told. */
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

  /** They end with the process. */
  begin(engine: Engine, clock: ProcessClock): void {
    for (let i = 0; i < CALLERS; i++) this.#world.spawn(this.#call(engine, clock));
  }

  async #call(engine: Engine, clock: ProcessClock): Promise<void> {
    const { chance, settings } = this.#world;
    for (;;) {
      await new Promise<void>((resolve) => clock.after(chance.exponential(THINK_MS), resolve));
      if (this.isOver) return;
      if (settings.question !== undefined && chance.chance(0.3)) await this.#ask(engine, settings.question(this.#dice));
      else await Promise.all(Array.from({ length: 1 + chance.below(BURST_MAX) }, () => this.#propose(engine)));
    }
  }

  async #propose(engine: Engine): Promise<void> {
    const { settings, counts } = this.#world;
    const command = settings.command(this.#dice);
    demandBytes(command, 'command');
    const numbered = Buffer.concat([Buffer.alloc(ID_BYTES), copyBytes(command)]);
    const bytes = numbered.length - ID_BYTES;
    if (bytes > settings.commandBytesMax) throw new RangeError(`a command has ${bytes} bytes: raise commandBytesMax`);
    const id = ++this.#commands;
    numbered.writeUInt32LE(id);
    try {
      const result = await engine.propose(numbered);
      if (result !== id) this.#world.fail('consistency', `command ${id} got the result of ${result}`);
      counts.acknowledged += 1;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      if (error.outcome === 'not-applied') this.#referee.decide(id, 'refused');
    }
  }

  async #ask(engine: Engine, question: unknown): Promise<void> {
    const consistency = this.#world.chance.pick(['linearizable', 'linearizable', 'stale'] as const);
    const least = consistency === 'stale' ? 0 : this.#referee.count;
    try {
      const seen = Number(await engine.query(question, { consistency }));
      if (seen < least) this.#world.fail('consistency', `a question saw ${seen} commands when ${least} were applied`);
      this.#world.counts.answered += 1;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
    }
  }
}

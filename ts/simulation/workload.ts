import { assertBytes, copyBytes } from '../base/bytes.js';
import { sleep } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import type { StateMachineRuntime } from '../state-machine/runtime.js';
import { COMMAND_ID_BYTES, type SimulationSettings } from './options.js';
import type { Oracle } from './oracle.js';
import { Prng } from './prng.js';
import type { ProcessClock } from './virtual-clock.js';
import type { World } from './world.js';

const CALLERS_PER_NODE = 2;
const CONCURRENT_PROPOSALS_MAX = 3;
/** The mean pause between a caller's operations. */
const THINK_TIME_MS = 30;
/** The share of operations that are queries, if the application supplies any. */
const QUERY_PROBABILITY = 0.3;
/** The most commands that the callers of one node can have in flight. */
export const COMMANDS_IN_FLIGHT_MAX = CALLERS_PER_NODE * CONCURRENT_PROPOSALS_MAX;

/** Simulated callers on every node, which propose commands, run queries and check the responses. */
export class Workload {
  isStopped = false;
  readonly counts = { acknowledged: 0, completedQueries: 0 };
  readonly #world: World;
  readonly #oracle: Oracle;
  readonly #settings: SimulationSettings;
  /** The application's `command` and `query` functions have a separate random stream. */
  readonly #userPrng: Prng;
  #lastCommandId = 0;

  constructor(world: World, oracle: Oracle, settings: SimulationSettings) {
    this.#world = world;
    this.#oracle = oracle;
    this.#settings = settings;
    this.#userPrng = new Prng(settings.seed, 'user');
  }

  /** Starts the callers of one process. They stop when the process ends. */
  start(runtime: StateMachineRuntime, clock: ProcessClock): void {
    for (let i = 0; i < CALLERS_PER_NODE; i++) this.#world.spawn(this.#runCaller(runtime, clock));
  }

  async #runCaller(runtime: StateMachineRuntime, clock: ProcessClock): Promise<void> {
    const { prng } = this.#world;
    for (;;) {
      await sleep(clock, prng.exponential(THINK_TIME_MS));
      if (this.isStopped) return;
      if (this.#settings.query !== undefined && prng.chance(QUERY_PROBABILITY))
        await this.#query(runtime, this.#settings.query(this.#userPrng));
      else
        await Promise.all(
          Array.from({ length: 1 + prng.below(CONCURRENT_PROPOSALS_MAX) }, () => this.#propose(runtime)),
        );
    }
  }

  async #propose(runtime: StateMachineRuntime): Promise<void> {
    const { commandBytesMax } = this.#settings;
    const command = this.#settings.command(this.#userPrng);
    assertBytes(command, 'command');
    const commandWithId = Buffer.concat([Buffer.alloc(COMMAND_ID_BYTES), copyBytes(command)]);
    const bytes = commandWithId.length - COMMAND_ID_BYTES;
    if (bytes > commandBytesMax)
      throw new RangeError(
        `a command has ${bytes} bytes, more than commandBytesMax (${commandBytesMax}). Raise commandBytesMax`,
      );
    const id = ++this.#lastCommandId;
    commandWithId.writeUInt32LE(id);
    try {
      // The simulator's wrapper around the state machine returns each command's id as its result.
      const result = await runtime.propose(commandWithId);
      if (result !== id) this.#world.fail('consistency', `command ${id} received the result of command ${result}`);
      this.counts.acknowledged += 1;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      if (error.outcome === 'not-applied') this.#oracle.recordOutcome(id, 'refused');
    }
  }

  async #query(runtime: StateMachineRuntime, query: unknown): Promise<void> {
    const consistency = this.#world.prng.pick(['linearizable', 'linearizable', 'stale'] as const);
    const minCount = consistency === 'stale' ? 0 : this.#oracle.appliedCount;
    try {
      // The wrapper answers a query with the number of commands that the queried state includes.
      const observedCount = Number(await runtime.query(query, { consistency }));
      if (observedCount < minCount)
        this.#world.fail(
          'consistency',
          `a linearizable query observed ${observedCount} commands, but ${minCount} were applied before it started`,
        );
      this.counts.completedQueries += 1;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
    }
  }
}

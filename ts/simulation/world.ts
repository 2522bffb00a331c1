import { MiB } from '../base/limits.js';
import { setImmediate } from '../base/timers.js';
import { MemoryHub } from '../transport/memory-network.js';
import { Chance } from './chance.js';
import { type Check, SimulationFailure } from './failure.js';
import type { Settings } from './options.js';
import { Trace } from './trace.js';
import { ProcessClock, VirtualTime } from './virtual-clock.js';
import { Weather } from './weather.js';

const CLIMATE = { latencyMs: 0.2, jitterMs: 2, loss: 0.1, duplication: 0.05, reordering: 0.05 };

/** Time, chance and the network of one run. Promises settle between two events, so code that awaits runs in virtual time. */
export class World {
  readonly settings: Settings;
  readonly time = new VirtualTime();
  readonly chance: Chance;
  readonly trace: Trace;
  readonly weather: Weather;
  readonly hub: MemoryHub;
  readonly counts = { acknowledged: 0, answered: 0, snapshots: 0, restores: 0, transfers: 0 };
  readonly #chores: (() => Promise<void>)[] = [];
  #failure: { readonly error: unknown } | null = null;

  constructor(settings: Settings) {
    this.settings = settings;
    this.chance = new Chance(settings.seed, 'world');
    this.trace = new Trace(() => this.time.now(), settings.log ?? null);
    this.weather = new Weather(CLIMATE, this.chance);
    this.weather.bad = false;
    const clock = new ProcessClock(this.time);
    this.hub = new MemoryHub({ clock, random: this.chance.next, delayMs: 0, jitterMs: 0, queueBytesMax: 64 * MiB });
    this.hub.weather = (from, to, frame) => this.weather.fate(from, to, frame);
    this.hub.onDelivery = (from, to, frame) => this.trace.bytes(from, to, frame);
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.time.at(this.time.now() + ms, resolve));
  }

  /** For what takes real time: it is done alone, while virtual time stands still. */
  outside<T>(chore: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => this.#chores.push(() => chore().then(resolve, reject)));
  }

  /** Nobody awaits it. If it rejects, the run ends with that. */
  spawn(work: Promise<unknown>): void {
    work.catch((error: unknown) => {
      this.#failure ??= { error };
    });
  }

  /** Ends the run, whoever catches what this throws. */
  fail(check: Check, what: string, cause?: unknown): never {
    this.#failure ??= { error: new SimulationFailure(check, what, this.settings.seed, cause) };
    throw this.#failure.error;
  }

  /** Lets time pass until `story` is over. @throws the first failure */
  async run(story: Promise<void>): Promise<void> {
    let isOver = false;
    this.spawn(
      story.then(() => {
        isOver = true;
      }),
    );
    for (;;) {
      await this.settle();
      if (this.#failure !== null) throw this.#failure.error;
      if (isOver) return;
      this.time.step();
    }
  }

  /** Resolves when nothing more can happen unless time passes. */
  async settle(): Promise<void> {
    do {
      await this.#chores.shift()?.();
      await new Promise((resolve) => setImmediate(resolve));
    } while (this.#chores.length > 0);
  }
}

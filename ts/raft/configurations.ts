import { Configuration } from './configuration.js';
import { invariant } from './invariant.js';
import type { ConfState } from './messages.js';

interface Recorded {
  /** The log index of the configuration entry. Zero for the initial configuration. */
  readonly index: number;
  readonly configuration: Configuration;
}

/**
 * The configurations in a log. The latest one is in effect even before it is committed. If its entry is truncated, the
 * previous one takes effect again.
 */
export class Configurations {
  /** In ascending order of index. The first one may already be compacted from the log. */
  #recorded: Recorded[];
  #current: Configuration;

  /** @param entries - Configurations in ascending order of index. The first one must be committed. */
  constructor(recorded: readonly (readonly [index: number, conf: ConfState])[]) {
    this.#recorded = recorded.map(([index, conf]) => ({ index, configuration: new Configuration(conf) }));
    this.#current = this.#last().configuration;
  }

  get current(): Configuration {
    return this.#current;
  }

  /** The log index of the current configuration. */
  get index(): number {
    return this.#last().index;
  }

  /** The log index of the oldest configuration. That entry is committed, even if the local commit index is lower. */
  get settled(): number {
    return this.#recorded[0]?.index ?? 0;
  }

  /** Returns the configuration that is in effect at `index`. */
  at(index: number): Configuration {
    let found = this.#recorded[0] as Recorded;
    for (const recorded of this.#recorded) if (recorded.index <= index) found = recorded;
    return found.configuration;
  }

  /** Returns the configuration in the entry at `index`, or undefined if that is not a configuration entry. */
  recordedAt(index: number): Configuration | undefined {
    return this.#recorded.find((recorded) => recorded.index === index)?.configuration;
  }

  append(index: number, conf: ConfState): void {
    invariant(index > this.index, 'configuration indexes must increase: new, latest', index, this.index);
    this.#recorded.push({ index, configuration: new Configuration(conf) });
    this.#current = this.#last().configuration;
  }

  truncateAfter(index: number): void {
    if (this.index <= index) return;
    while (this.#recorded.length > 1 && this.index > index) this.#recorded.pop();
    this.#current = this.#last().configuration;
  }

  /** Drops the configurations that were superseded at or before `index`. */
  compactTo(index: number): void {
    while ((this.#recorded[1]?.index ?? Number.POSITIVE_INFINITY) <= index) this.#recorded.shift();
  }

  /** Replaces the history with the configuration of an installed snapshot. */
  restore(index: number, conf: ConfState): void {
    this.#recorded = [{ index, configuration: new Configuration(conf) }];
    this.#current = this.#last().configuration;
  }

  #last(): Recorded {
    const last = this.#recorded.at(-1);
    invariant(last !== undefined, 'the configuration history must not be empty');
    return last;
  }
}

import { Configuration } from './configuration.js';
import { invariant } from './invariant.js';
import type { ConfState } from './messages.js';

interface ConfEntry {
  /** The log index of the configuration entry. Zero for the initial configuration. */
  readonly index: number;
  readonly configuration: Configuration;
}

/**
 * The configurations in a log. The latest one is in effect even before it is committed. If its entry is truncated, the
 * previous one takes effect again.
 */
export class ConfigurationHistory {
  /** In ascending order of index. The first one may already be compacted from the log. */
  #entries: ConfEntry[];
  #current: Configuration;

  /** @param entries - Configurations in ascending order of index. The first one must be committed. */
  constructor(entries: readonly (readonly [index: number, conf: ConfState])[]) {
    this.#entries = entries.map(([index, conf]) => ({ index, configuration: new Configuration(conf) }));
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
  get firstIndex(): number {
    return this.#entries[0]?.index ?? 0;
  }

  /** Returns the configuration that is in effect at `index`. */
  at(index: number): Configuration {
    let found = this.#entries[0] as ConfEntry;
    for (const entry of this.#entries) if (entry.index <= index) found = entry;
    return found.configuration;
  }

  /** Returns the configuration in the entry at `index`, or undefined if that is not a configuration entry. */
  recordedAt(index: number): Configuration | undefined {
    return this.#entries.find((entry) => entry.index === index)?.configuration;
  }

  append(index: number, conf: ConfState): void {
    invariant(index > this.index, 'configuration indexes must increase: new, latest', index, this.index);
    this.#entries.push({ index, configuration: new Configuration(conf) });
    this.#current = this.#last().configuration;
  }

  truncateAfter(index: number): void {
    if (this.index <= index) return;
    while (this.#entries.length > 1 && this.index > index) this.#entries.pop();
    this.#current = this.#last().configuration;
  }

  /** Drops the configurations that were superseded at or before `index`. */
  compactTo(index: number): void {
    while ((this.#entries[1]?.index ?? Number.POSITIVE_INFINITY) <= index) this.#entries.shift();
  }

  /** Replaces the history with the configuration of an installed snapshot. */
  restore(index: number, conf: ConfState): void {
    this.#entries = [{ index, configuration: new Configuration(conf) }];
    this.#current = this.#last().configuration;
  }

  #last(): ConfEntry {
    const last = this.#entries.at(-1);
    invariant(last !== undefined, 'the configuration history must not be empty');
    return last;
  }
}

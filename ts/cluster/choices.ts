import { EraftError } from '../base/errors.js';
import type { SystemCommand } from '../proto/system-frames.js';
import { digits, type Rows } from './rows.js';

const REPLICAS = 'setting/replicas';
const EDITION = 'edition/';
const EDITIONS_KEPT = 1_000;

// SAFETY: a write from a deposed controller, or one that timed out, may still be in flight.
// Claim:   such a write never overwrites a later override.
// Why:     every write also creates the next numbered fence key, on the condition that the key is absent. Every load
//          first does the same with an empty write. A delayed write then finds that its fence key exists, and fails.
// Assumes: no write stays in flight while FENCE_KEYS_KEPT later writes complete.
// Tested:  test/placement/choices.test.ts
class Fenced {
  /** True after a failed write, when the stored keys may differ from the cached values. */
  isInDoubt = false;
  readonly #rows: Rows;
  #edition = 0;

  constructor(rows: Rows) {
    this.#rows = rows;
  }

  /**
   * Prevents all earlier in-flight writes, from any node, from taking effect. If that fails, for example on full disks,
   * `needsReload` is set but reads still work.
   */
  async takeOver(): Promise<void> {
    const [last = '0'] = (await this.#rows.scan(EDITION, 1, true)).values();
    this.#edition = Number(last);
    this.isInDoubt = false;
    await this.write([]).catch(() => undefined);
  }

  scan(prefix: string): ReturnType<Rows['scan']> {
    return this.#rows.scan(prefix);
  }

  /** Writes the commands atomically with the next fence key. On failure, sets `needsReload` and rejects. */
  async write(commands: readonly SystemCommand[]): Promise<void> {
    const next = this.#edition + 1;
    const name = EDITION + digits(next);
    const own = [{ put: name, value: `${next}` }, { delete: EDITION + digits(next - EDITIONS_KEPT) }];
    try {
      if (!(await this.#rows.write([...own, ...commands], name)))
        throw new EraftError('ERAFT_UNAVAILABLE', 'another node changed the shard placement concurrently. Retry the request');
    } catch (error) {
      this.isInDoubt = true;
      throw error;
    }
    this.#edition = next;
  }
}

/** One kind of override, stored as one system key per shard and cached in memory. */
class ByShard<T> {
  readonly #rows: Fenced;
  readonly #prefix: string;
  readonly #all = new Map<number, T>();

  constructor(rows: Fenced, prefix: string) {
    this.#rows = rows;
    this.#prefix = prefix;
  }

  async load(): Promise<void> {
    const rows = await this.#rows.scan(this.#prefix);
    this.#all.clear();
    for (const [key, value] of rows) this.#all.set(Number(key.slice(this.#prefix.length)), JSON.parse(value) as T);
  }

  get(group: number): T | undefined {
    return this.#all.get(group);
  }

  /** Stores a shard's override. Returns whether it changed. */
  async set(group: number, choice: T): Promise<boolean> {
    const value = JSON.stringify(choice);
    if (value === JSON.stringify(this.#all.get(group))) return false;
    await this.#rows.write([{ put: this.#prefix + group, value }]);
    this.#all.set(group, choice);
    return true;
  }

  async end(isOver: (group: number, choice: T) => boolean): Promise<void> {
    const ended = [...this.#all].filter(([group, choice]) => isOver(group, choice));
    if (ended.length === 0) return;
    await this.#rows.write(ended.map(([group]) => ({ delete: this.#prefix + group })));
    for (const [group] of ended) this.#all.delete(group);
  }

  toJSON(): unknown {
    return [...this.#all];
  }
}

/**
 * The placement overrides that operators have set, which every plan must respect. They are stored in system keys, so
 * they survive a change of controller.
 */
export class Choices {
  /** The nodes to which each shard is pinned, in ascending order. */
  readonly pins: ByShard<readonly number[]>;
  /** The node that should lead each shard whenever it can. */
  readonly leaders: ByShard<number>;
  readonly #rows: Fenced;
  #replicas: number | undefined;

  constructor(rows: Rows) {
    this.#rows = new Fenced(rows);
    this.pins = new ByShard(this.#rows, 'pin/');
    this.leaders = new ByShard(this.#rows, 'leader/');
  }

  /** The number of replicas for unpinned shards, or undefined if no operator has set it. */
  get replicas(): number | undefined {
    return this.#replicas;
  }

  /** True after a failed write, until the next `load`. */
  get isInDoubt(): boolean {
    return this.#rows.isInDoubt;
  }

  async load(): Promise<void> {
    await this.#rows.takeOver();
    await this.pins.load();
    await this.leaders.load();
    this.#replicas = Number((await this.#rows.scan(REPLICAS)).get(REPLICAS)) || undefined;
  }

  async setReplicas(count: number): Promise<void> {
    if (this.#replicas !== count) await this.#rows.write([{ put: REPLICAS, value: `${count}` }]);
    this.#replicas = count;
  }

  /** Removes all overrides of a shard. */
  async release(shard: number): Promise<void> {
    for (const kind of [this.pins, this.leaders]) await kind.end((group) => group === shard);
  }

  /** Returns a value whose JSON changes only if an override changes. */
  toJSON(): unknown {
    return [this.pins, this.leaders, this.#replicas];
  }
}

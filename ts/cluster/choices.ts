import { EraftError } from '../base/errors.js';
import type { SystemCommand } from '../proto/system-frames.js';
import { digits, type Rows } from './rows.js';

const REPLICAS = 'setting/replicas';
const EDITION = 'edition/';
const EDITIONS_KEPT = 1_000;

// SAFETY: a write of a controller that has been deposed, or one that was not answered in time.
// Claim:   it undoes nothing that was chosen since.
// Why:     each write makes the row of the next edition, on condition that it is absent; so does each load, before it reads. Whatever
//          was still on its way then finds its edition taken.
// Rests:   no write is on its way while EDITIONS_KEPT later ones are made.
// Checked: test/placement/choices.test.ts
class Fenced {
  /** The rows may differ from what was read and written here. */
  isInDoubt = false;
  readonly #rows: Rows;
  #edition = 0;

  constructor(rows: Rows) {
    this.#rows = rows;
  }

  /** Shuts out all writes that were begun before, anywhere. If that fails, as on full disks, it is in doubt, and can still be read. */
  async takeOver(): Promise<void> {
    const [last = '0'] = (await this.#rows.scan(EDITION, 1, true)).values();
    this.#edition = Number(last);
    this.isInDoubt = false;
    await this.write([]).catch(() => undefined);
  }

  scan(prefix: string): ReturnType<Rows['scan']> {
    return this.#rows.scan(prefix);
  }

  /** @throws EraftError (rejects), and is in doubt then */
  async write(commands: readonly SystemCommand[]): Promise<void> {
    const next = this.#edition + 1;
    const name = EDITION + digits(next);
    const own = [{ put: name, value: `${next}` }, { delete: EDITION + digits(next - EDITIONS_KEPT) }];
    try {
      if (!(await this.#rows.write([...own, ...commands], name)))
        throw new EraftError('ERAFT_UNAVAILABLE', 'another node has placed shards meanwhile. Ask again');
    } catch (error) {
      this.isInDoubt = true;
      throw error;
    }
    this.#edition = next;
  }
}

/** One kind of choice: a row for each shard that has one. */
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

  /** Returns whether it is another one than before. */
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

/** What operators have chosen, and plans keep to. It stands in rows: whoever places shards next finds it there. */
export class Choices {
  /** The nodes that a shard is to live on, ascending. */
  readonly pins: ByShard<readonly number[]>;
  /** The node that is to lead it, whenever it can. */
  readonly leaders: ByShard<number>;
  readonly #rows: Fenced;
  #replicas: number | undefined;

  constructor(rows: Rows) {
    this.#rows = new Fenced(rows);
    this.pins = new ByShard(this.#rows, 'pin/');
    this.leaders = new ByShard(this.#rows, 'leader/');
  }

  /** Of each shard without a pin, if somebody has said so. */
  get replicas(): number | undefined {
    return this.#replicas;
  }

  /** A write has failed: they have to be loaded again. */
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

  /** Plans are free to do with this shard what is best. */
  async release(shard: number): Promise<void> {
    for (const kind of [this.pins, this.leaders]) await kind.end((group) => group === shard);
  }

  /** The same as long as nothing else is chosen. */
  toJSON(): unknown {
    return [this.pins, this.leaders, this.#replicas];
  }
}

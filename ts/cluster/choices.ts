import type { Rows } from './rows.js';

const REPLICAS = 'setting/replicas';
const REPLICAS_DEFAULT = 3;

/** One kind of choice: a row for each shard that has one. */
class ByShard<T> {
  readonly #rows: Rows;
  readonly #prefix: string;
  readonly #all = new Map<number, T>();

  constructor(rows: Rows, prefix: string) {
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
  readonly #rows: Rows;
  #replicas = REPLICAS_DEFAULT;

  constructor(rows: Rows) {
    this.#rows = rows;
    this.pins = new ByShard(rows, 'pin/');
    this.leaders = new ByShard(rows, 'leader/');
  }

  /** Of each shard without a pin. */
  get replicas(): number {
    return this.#replicas;
  }

  async load(): Promise<void> {
    await this.pins.load();
    await this.leaders.load();
    this.#replicas = Number((await this.#rows.scan(REPLICAS)).get(REPLICAS) ?? REPLICAS_DEFAULT);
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

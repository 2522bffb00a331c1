import type { Logger } from '../base/logger.js';
import type { Configuration, ShardInfo } from '../proto/placement.js';
import type { SystemCommand } from '../proto/system-frames.js';
import { digits, type Rows } from './rows.js';

const CONFIGURATION = 'config/';
const SHARD = 'shard/';
/** Older configurations are forgotten. */
const KEPT = 1_000;
/** Shards in one write. What changes besides makes the next configuration. */
const CHANGES_MAX = 2_000;
/** Old rows of a shard that go when it changes. Each change adds one, so none stay behind. */
const FORGOTTEN_MAX = 2;

/** What is known of one shard. */
interface Versions {
  /** The configurations that changed it, ascending: those that there are rows of. */
  readonly numbers: readonly number[];
  readonly latest: string;
}

/** The configurations that the cluster has had, by their numbers. Each shard has a row for each configuration that changed it. */
export class History {
  readonly #rows: Rows;
  readonly #logger: Pick<Logger, 'info'> | undefined;
  readonly #shards = new Map<number, Versions>();
  #number = 0;

  constructor(rows: Rows, logger?: Pick<Logger, 'info'>) {
    this.#logger = logger;
    this.#rows = rows;
  }

  /** The latest configuration's. */
  get number(): number {
    return this.#number;
  }

  /** Of the latest one, in no order. */
  get shards(): readonly ShardInfo[] {
    return [...this.#shards.values()].map(({ latest }) => JSON.parse(latest) as ShardInfo);
  }

  async load(): Promise<void> {
    this.#shards.clear();
    const [last] = (await this.#rows.scan(CONFIGURATION, 1, true)).keys();
    this.#number = last === undefined ? 0 : Number(last.slice(CONFIGURATION.length));
    for (const [shard, number, latest] of await this.#versions()) {
      this.#shards.set(shard, { numbers: [...this.#numbersOf(shard), number], latest });
    }
  }

  /** null: it is not kept, or has never been. */
  async read(number: number): Promise<Configuration | null> {
    if (number < 1 || number > this.#number || number <= this.#number - KEPT) return null;
    const found = new Map<number, string>();
    for (const [shard, changed, text] of await this.#versions()) if (changed <= number) found.set(shard, text);
    const start = ({ start: key }: ShardInfo): Buffer => Buffer.from(key, 'base64');
    const shards = [...found.values()].map((text) => JSON.parse(text) as ShardInfo);
    return { number, shards: shards.sort((a, b) => Buffer.compare(start(a), start(b))) };
  }

  /** Keeps what is now, under the next number, if it differs from the latest. Who leads, and how large shards are, is no difference. */
  async keep(shards: readonly ShardInfo[]): Promise<void> {
    const texts = shards.map((shard) => [shard.shard, JSON.stringify({ ...shard, leader: 0, bytes: 0 })] as const);
    const changed = texts.filter(([shard, text]) => this.#shards.get(shard)?.latest !== text).slice(0, CHANGES_MAX);
    if (changed.length === 0) return;
    const number = this.#number + 1;
    const name = CONFIGURATION + digits(number);
    const commands: SystemCommand[] = [{ put: name, value: '' }, { delete: CONFIGURATION + digits(number - KEPT) }];
    const later = new Map<number, Versions>();
    for (const [shard, latest] of changed) {
      const numbers = [...this.#numbersOf(shard), number];
      // The next row tells how it was in the oldest configuration that is kept.
      const isForgotten = (_: number, i: number): boolean => (numbers[i + 1] ?? number + 1) <= number - KEPT + 1;
      const forgotten = numbers.filter(isForgotten).slice(0, FORGOTTEN_MAX);
      commands.push({ put: rowOf(shard, number), value: latest });
      commands.push(...forgotten.map((old) => ({ delete: rowOf(shard, old) })));
      later.set(shard, { numbers: numbers.slice(forgotten.length), latest });
    }
    if (!(await this.#rows.write(commands, name))) {
      await this.load(); // somebody else has led meanwhile
      return;
    }
    this.#number = number;
    for (const { shard, nodes, learners, origin } of shards.filter((each) => later.has(each.shard))) {
      const change = learners.length > 0 ? 'a shard is moving' : 'a shard has changed';
      this.#logger?.info(this.#shards.has(shard) ? change : 'a split has made a shard', {
        configuration: number,
        shard,
        nodes,
        learners,
        ...(!this.#shards.has(shard) && { event: 'shard-split', ...origin }),
      });
    }
    for (const [shard, versions] of later) this.#shards.set(shard, versions);
  }

  #numbersOf(shard: number): readonly number[] {
    return this.#shards.get(shard)?.numbers ?? [];
  }

  /** All that is kept: of each shard, one after the other. */
  async #versions(): Promise<readonly (readonly [shard: number, number: number, text: string])[]> {
    const rows = [...(await this.#rows.scan(SHARD))];
    return rows.map(([key, text]) => {
      const [, shard, number] = key.split('/');
      return [Number(shard), Number(number), text];
    });
  }
}

function rowOf(shard: number, number: number): string {
  return `${SHARD}${String(shard).padStart(10, '0')}/${digits(number)}`;
}

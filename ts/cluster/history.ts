import type { Logger } from '../base/logger.js';
import type { Configuration, ShardInfo } from '../proto/placement.js';
import type { SystemCommand } from '../proto/system-frames.js';
import { digits, type Rows } from './rows.js';

const CONFIGURATION = 'config/';
const SHARD = 'shard/';
/** The number of layouts that are retained. */
const KEPT = 1_000;
/** The maximum number of changed shards in one write. Further changes go into the next layout. */
const CHANGES_MAX = 2_000;
/**
 * The maximum number of obsolete versions that are deleted when a shard changes. A change adds only one, so they do not
 * accumulate.
 */
const FORGOTTEN_MAX = 2;

/** The stored versions of one shard. */
interface Versions {
  /** The numbers of the layouts in which a stored version was written, in ascending order. */
  readonly numbers: readonly number[];
  readonly latest: string;
}

/**
 * The numbered history of the cluster's shard layouts, which users see as configurations. It is stored in system keys,
 * with one key for each shard and each layout in which that shard changed.
 */
export class History {
  readonly #rows: Rows;
  readonly #logger: Pick<Logger, 'info'> | undefined;
  readonly #shards = new Map<number, Versions>();
  #number = 0;

  constructor(rows: Rows, logger?: Pick<Logger, 'info'>) {
    this.#logger = logger;
    this.#rows = rows;
  }

  get number(): number {
    return this.#number;
  }

  /** The shards of the latest layout, in no particular order. */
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

  /** Returns the layout with this number, or null if it does not exist or is no longer retained. */
  async read(number: number): Promise<Configuration | null> {
    if (number < 1 || number > this.#number || number <= this.#number - KEPT) return null;
    const found = new Map<number, string>();
    for (const [shard, changed, text] of await this.#versions()) if (changed <= number) found.set(shard, text);
    const start = ({ start: key }: ShardInfo): Buffer => Buffer.from(key, 'base64');
    const shards = [...found.values()].map((text) => JSON.parse(text) as ShardInfo);
    return { number, shards: shards.sort((a, b) => Buffer.compare(start(a), start(b))) };
  }

  /** Records `shards` as the next layout if it differs from the latest one. Leaders and sizes are ignored. */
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
      // A version is obsolete if the next version already covers the oldest retained layout.
      const isForgotten = (_: number, i: number): boolean => (numbers[i + 1] ?? number + 1) <= number - KEPT + 1;
      const forgotten = numbers.filter(isForgotten).slice(0, FORGOTTEN_MAX);
      commands.push({ put: rowOf(shard, number), value: latest });
      commands.push(...forgotten.map((old) => ({ delete: rowOf(shard, old) })));
      later.set(shard, { numbers: numbers.slice(forgotten.length), latest });
    }
    if (!(await this.#rows.write(commands, name))) {
      await this.load(); // Another controller has written this layout number.
      return;
    }
    this.#number = number;
    for (const { shard, nodes, learners, origin } of shards.filter((each) => later.has(each.shard))) {
      const change = learners.length > 0 ? 'a shard is moving' : 'the range or placement of a shard changed';
      this.#logger?.info(this.#shards.has(shard) ? change : 'a split created a shard', {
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

  /** Returns all stored versions, ordered by shard and then by layout number. */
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

import type { Logger } from '../base/logger.js';
import type { WireShardInfo, WireShardLayout } from '../proto/placement.js';
import type { SystemCommand } from '../proto/system-frames.js';
import { type SystemKeys, zeroPad } from './system-keys.js';

const LAYOUT_PREFIX = 'config/';
const SHARD_PREFIX = 'shard/';
/** Keys hold a shard id in a fixed width that fits any 32-bit number, so that they sort numerically. */
const SHARD_ID_DIGITS = 10;
/** The number of layouts that are retained. */
const LAYOUTS_KEPT = 1_000;
/** The maximum number of changed shards in one write. Further changes go into the next layout. */
const SHARDS_PER_WRITE_MAX = 2_000;
/**
 * The maximum number of a shard's obsolete versions that are deleted when the shard changes. A change adds only one
 * version, so obsolete ones do not accumulate.
 */
const PRUNED_PER_CHANGE_MAX = 2;

/** The stored versions of one shard. A version is the shard's `WireShardInfo` as JSON, as of one layout. */
interface ShardVersions {
  /** The numbers of the layouts in which a stored version was written, in ascending order. */
  readonly layoutNumbers: readonly number[];
  readonly latestJson: string;
}

/**
 * The numbered history of the cluster's shard layouts. A layout lists the range and nodes of every shard.
 *
 * The history is stored in system keys. Each layout has one empty key under `LAYOUT_PREFIX` that claims its number, and
 * one key under `SHARD_PREFIX` for each shard that changed in it.
 */
export class LayoutHistory {
  readonly #systemKeys: SystemKeys;
  readonly #logger: Pick<Logger, 'info'> | undefined;
  readonly #shards = new Map<number, ShardVersions>();
  #latestNumber = 0;

  constructor(systemKeys: SystemKeys, logger?: Pick<Logger, 'info'>) {
    this.#logger = logger;
    this.#systemKeys = systemKeys;
  }

  get latestNumber(): number {
    return this.#latestNumber;
  }

  /** The shards of the latest layout, in no particular order. */
  get shards(): readonly WireShardInfo[] {
    return [...this.#shards.values()].map(({ latestJson }) => JSON.parse(latestJson) as WireShardInfo);
  }

  async load(): Promise<void> {
    this.#shards.clear();
    const [lastKey] = (await this.#systemKeys.scan(LAYOUT_PREFIX, /* limit */ 1, /* reverse */ true)).keys();
    this.#latestNumber = lastKey === undefined ? 0 : Number(lastKey.slice(LAYOUT_PREFIX.length));
    for (const [shard, layoutNumber, latestJson] of await this.#scanVersions()) {
      this.#shards.set(shard, { layoutNumbers: [...this.#layoutNumbersOf(shard), layoutNumber], latestJson });
    }
  }

  /** Returns the layout with this number, or null if it does not exist or is no longer retained. */
  async read(layoutNumber: number): Promise<WireShardLayout | null> {
    if (layoutNumber < 1 || layoutNumber > this.#latestNumber || layoutNumber <= this.#latestNumber - LAYOUTS_KEPT)
      return null;
    const jsonByShard = new Map<number, string>();
    for (const [shard, changedIn, json] of await this.#scanVersions())
      if (changedIn <= layoutNumber) jsonByShard.set(shard, json);
    const startKeyOf = ({ start: key }: WireShardInfo): Buffer => Buffer.from(key, 'base64');
    const shards = [...jsonByShard.values()].map((json) => JSON.parse(json) as WireShardInfo);
    return { number: layoutNumber, shards: shards.sort((a, b) => Buffer.compare(startKeyOf(a), startKeyOf(b))) };
  }

  /** Records `shards` as the next layout if it differs from the latest one. Leaders and sizes are ignored. */
  async record(shards: readonly WireShardInfo[]): Promise<void> {
    const serialized = shards.map(
      (shard) => [shard.shard, JSON.stringify({ ...shard, leader: undefined, bytes: 0 })] as const,
    );
    const changed = serialized
      .filter(([shard, json]) => this.#shards.get(shard)?.latestJson !== json)
      .slice(0, SHARDS_PER_WRITE_MAX);
    if (changed.length === 0) return;
    const newNumber = this.#latestNumber + 1;
    const layoutKey = LAYOUT_PREFIX + zeroPad(newNumber);
    const commands: SystemCommand[] = [
      { put: layoutKey, value: '' },
      { delete: LAYOUT_PREFIX + zeroPad(newNumber - LAYOUTS_KEPT) },
    ];
    const updated = new Map<number, ShardVersions>();
    for (const [shard, latestJson] of changed) {
      const layoutNumbers = [...this.#layoutNumbersOf(shard), newNumber];
      // A version is obsolete if the shard's next version was written in or before the oldest retained layout.
      const isObsolete = (_: number, i: number): boolean =>
        (layoutNumbers[i + 1] ?? newNumber + 1) <= newNumber - LAYOUTS_KEPT + 1;
      const obsolete = layoutNumbers.filter(isObsolete).slice(0, PRUNED_PER_CHANGE_MAX);
      commands.push({ put: shardVersionKey(shard, newNumber), value: latestJson });
      commands.push(...obsolete.map((old) => ({ delete: shardVersionKey(shard, old) })));
      updated.set(shard, { layoutNumbers: layoutNumbers.slice(obsolete.length), latestJson });
    }
    if (!(await this.#systemKeys.write(commands, /* ifAbsentKey */ layoutKey))) {
      await this.load(); // The placement controller of another node has used this layout number.
      return;
    }
    this.#latestNumber = newNumber;
    for (const info of shards) if (updated.has(info.shard)) this.#logChange(info);
    for (const [shard, versions] of updated) this.#shards.set(shard, versions);
  }

  /** Logs how a shard differs from its version in `#shards`. A line with an `event` also enters the event log. */
  #logChange({ shard, nodes, learners, origin }: WireShardInfo): void {
    const fields = { layout: this.#latestNumber, shard, nodes, learners };
    const previous = this.#shards.get(shard);
    if (previous === undefined) {
      this.#logger?.info('a split created a shard', { ...fields, event: 'shard-split', ...origin });
      return;
    }
    const hasMoved = `${(JSON.parse(previous.latestJson) as WireShardInfo).nodes}` !== `${nodes}`;
    const message = learners.length > 0 ? 'a shard is moving' : 'the range or placement of a shard changed';
    this.#logger?.info(message, hasMoved ? { ...fields, event: 'shard-moved' } : fields);
  }

  #layoutNumbersOf(shard: number): readonly number[] {
    return this.#shards.get(shard)?.layoutNumbers ?? [];
  }

  /** Returns all stored versions, ordered by shard and then by layout number. */
  async #scanVersions(): Promise<readonly (readonly [shard: number, layoutNumber: number, json: string])[]> {
    const stored = [...(await this.#systemKeys.scan(SHARD_PREFIX))];
    return stored.map(([key, json]) => {
      const [, shard, layoutNumber] = key.split('/');
      return [Number(shard), Number(layoutNumber), json];
    });
  }
}

function shardVersionKey(shard: number, layoutNumber: number): string {
  return `${SHARD_PREFIX}${String(shard).padStart(SHARD_ID_DIGITS, '0')}/${zeroPad(layoutNumber)}`;
}

// The placement controller stores the placement overrides and the replication factor in system keys. It stores its own
// choices of leaders by load in the same way.
import { EraftError } from '../base/errors.js';
import type { SystemCommand } from '../proto/system-frames.js';
import { type SystemKeys, zeroPad } from './system-keys.js';

const REPLICATION_FACTOR_KEY = 'setting/replicas';
const FENCE_PREFIX = 'fence/';
const FENCE_KEYS_KEPT = 1_000;

// SAFETY: a write from a deposed controller, or one that timed out, may still be in flight.
// Claim:   such a write never overwrites a later override.
// Why:     every write also creates the next numbered fence key, on the condition that the key is absent. Before a
//          controller loads the overrides, it claims the next fence key with an empty write. A delayed write then finds
//          that its fence key exists, and fails.
// Assumes: no write stays in flight while FENCE_KEYS_KEPT later writes complete.
// Tested:  test/unit/placement/overrides.test.ts
/** Writes system keys so that a delayed write cannot overwrite a later one. */
class FencedWriter {
  /** True after a failed write, when the stored keys may differ from the cached values. */
  needsReload = false;
  readonly #systemKeys: SystemKeys;
  #fenceNumber = 0;

  constructor(systemKeys: SystemKeys) {
    this.#systemKeys = systemKeys;
  }

  /**
   * Prevents all earlier in-flight writes, from any node, from taking effect. If that fails, for example on full disks,
   * `needsReload` is set but reads still work.
   */
  async fenceEarlierWrites(): Promise<void> {
    const [last = '0'] = (await this.#systemKeys.scan(FENCE_PREFIX, /* limit */ 1, /* reverse */ true)).values();
    this.#fenceNumber = Number(last);
    this.needsReload = false;
    await this.write([]).catch(() => undefined);
  }

  scan(prefix: string): ReturnType<SystemKeys['scan']> {
    return this.#systemKeys.scan(prefix);
  }

  /** Writes the commands atomically with the next fence key. On failure, sets `needsReload` and rejects. */
  async write(commands: readonly SystemCommand[]): Promise<void> {
    const next = this.#fenceNumber + 1;
    const fenceKey = FENCE_PREFIX + zeroPad(next);
    const fenceCommands = [
      { put: fenceKey, value: `${next}` },
      { delete: FENCE_PREFIX + zeroPad(next - FENCE_KEYS_KEPT) },
    ];
    try {
      if (!(await this.#systemKeys.write([...fenceCommands, ...commands], /* ifAbsentKey */ fenceKey)))
        throw new EraftError(
          'ERAFT_UNAVAILABLE',
          'another node changed the shard placement concurrently. Retry the request',
        );
    } catch (error) {
      this.needsReload = true;
      throw error;
    }
    this.#fenceNumber = next;
  }
}

/** One kind of override, stored as one system key per shard and cached in memory. */
class PerShardOverrides<T> {
  readonly #writer: FencedWriter;
  readonly #prefix: string;
  readonly #byGroup = new Map<number, T>();

  constructor(writer: FencedWriter, prefix: string) {
    this.#writer = writer;
    this.#prefix = prefix;
  }

  async load(): Promise<void> {
    const stored = await this.#writer.scan(this.#prefix);
    this.#byGroup.clear();
    for (const [key, value] of stored)
      this.#byGroup.set(Number(key.slice(this.#prefix.length)), JSON.parse(value) as T);
  }

  get(group: number): T | undefined {
    return this.#byGroup.get(group);
  }

  get entries(): (readonly [group: number, override: T])[] {
    return [...this.#byGroup];
  }

  /** Stores a shard's override. Returns whether it changed. */
  async set(group: number, override: T): Promise<boolean> {
    const json = JSON.stringify(override);
    if (json === JSON.stringify(this.#byGroup.get(group))) return false;
    await this.setAll(new Map([[group, override]]));
    return true;
  }

  /** Stores the overrides of several shards atomically. */
  async setAll(overrides: ReadonlyMap<number, T>): Promise<void> {
    if (overrides.size === 0) return;
    await this.#writer.write(
      [...overrides].map(([group, value]) => ({ put: this.#prefix + group, value: JSON.stringify(value) })),
    );
    for (const [group, override] of overrides) this.#byGroup.set(group, override);
  }

  async removeWhere(predicate: (group: number, override: T) => boolean): Promise<void> {
    const removed = [...this.#byGroup].filter(([group, override]) => predicate(group, override));
    if (removed.length === 0) return;
    await this.#writer.write(removed.map(([group]) => ({ delete: this.#prefix + group })));
    for (const [group] of removed) this.#byGroup.delete(group);
  }

  toJSON(): unknown {
    return [...this.#byGroup];
  }
}

/** The node to which load has moved a shard's leader, and the shard's request rate at that time. */
export interface LoadAssignment {
  readonly node: number;
  readonly opsPerSecond: number;
  /** The next shard in key order at that time, if any. The shards in between have since been split off this one. */
  readonly nextGroup: number | undefined;
}

/**
 * The choices that every plan must respect, and the splits that are still to be made. They are stored in system keys,
 * so they survive a change of controller.
 */
export class PlacementOverrides {
  /** The nodes to which each shard is pinned, in ascending order. */
  readonly pinnedNodes: PerShardOverrides<readonly number[]>;
  /** The node that should lead each shard whenever it can. */
  readonly preferredLeaders: PerShardOverrides<number>;
  /** The keys of the requested splits that have not happened yet, by the id of the new shard. */
  readonly pendingSplits: PerShardOverrides<string>;
  /** Set by the controller itself (leader-load.ts). */
  readonly leadersByLoad: PerShardOverrides<LoadAssignment>;
  readonly #writer: FencedWriter;
  #replicationFactor: number | undefined;

  constructor(systemKeys: SystemKeys) {
    this.#writer = new FencedWriter(systemKeys);
    this.pinnedNodes = new PerShardOverrides(this.#writer, 'pin/');
    this.preferredLeaders = new PerShardOverrides(this.#writer, 'leader/');
    this.leadersByLoad = new PerShardOverrides(this.#writer, 'load/');
    this.pendingSplits = new PerShardOverrides(this.#writer, 'split/');
  }

  /** The number of replicas for unpinned shards, or undefined if no operator has set it. */
  get replicationFactor(): number | undefined {
    return this.#replicationFactor;
  }

  /** True after a failed write, until the next `load`. */
  get needsReload(): boolean {
    return this.#writer.needsReload;
  }

  async load(): Promise<void> {
    await this.#writer.fenceEarlierWrites();
    await this.pendingSplits.load();
    await this.pinnedNodes.load();
    await this.preferredLeaders.load();
    await this.leadersByLoad.load();
    this.#replicationFactor =
      Number((await this.#writer.scan(REPLICATION_FACTOR_KEY)).get(REPLICATION_FACTOR_KEY)) || undefined;
  }

  async setReplicationFactor(count: number): Promise<void> {
    if (this.#replicationFactor !== count)
      await this.#writer.write([{ put: REPLICATION_FACTOR_KEY, value: `${count}` }]);
    this.#replicationFactor = count;
  }

  /** Removes the operator's overrides of a shard. */
  async clearShard(shard: number): Promise<void> {
    for (const overrides of [this.pinnedNodes, this.preferredLeaders])
      await overrides.removeWhere((group) => group === shard);
  }

  /** Returns a value whose JSON changes only if an input of the planner changes. */
  toJSON(): unknown {
    return [this.pinnedNodes, this.preferredLeaders, this.leadersByLoad, this.#replicationFactor];
  }
}

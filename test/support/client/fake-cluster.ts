// A fake sharded store for client tests. Each shard (a key range) is served by one `GroupModel`. Shards can split, and
// the cluster can serve an outdated shard map, the table from which a client learns which group owns a key.
//
// Group 1 is the meta group. As in a real cluster, it owns all keys until the first split, and none afterwards.

import { decodeBatchKind } from '../../../ts/proto/command-batch.js';
import { FRAME, frameBody, readFrameHeader } from '../../../ts/proto/frame.js';
import { encodeShardMap, type ShardMap } from '../../../ts/proto/shard-map.js';
import { decodeBatchKeys, decodeBatchRanges } from '../../../ts/proto/txn.js';
import { type AppliedCommand, GroupModel, type RequestedKeys } from './model.js';

/** The key range [first, end). An empty `end` means that the range has no upper bound. */
interface Bounds {
  readonly first: string;
  readonly end: string;
}

export class FakeCluster {
  readonly groups = new Map<number, GroupModel>();
  /** The commands that all groups have applied, in order. */
  readonly applied: AppliedCommand[] = [];
  /** Every version of the shard map, oldest first. */
  readonly maps: ShardMap[] = [];
  /** The number of versions by which the served shard map lags the current one. */
  shardMapLag = 0;
  /** Writes to these keys are answered as blocked by a cross-shard transaction. */
  readonly lockedKeys = new Set<string>();
  /** The key range of each group. Null for the meta group once it owns no keys. */
  readonly #bounds = new Map<number, Bounds | null>();

  constructor() {
    this.#createGroup(1, { first: '', end: '' });
    this.#publishShardMap();
  }

  /**
   * Returns the response to a request frame. `FRAME.shards` asks for the shard map, and all other frames go to a group.
   */
  handle(frame: Uint8Array): Uint8Array {
    const { kind, group, request } = readFrameHeader(frame);
    if (kind === FRAME.shards) {
      const shardMap = this.maps[Math.max(0, this.maps.length - 1 - this.shardMapLag)];
      if (shardMap === undefined) throw new Error('the fake cluster has no shard map');
      return encodeShardMap(shardMap, /* group */ 1, request);
    }
    const model = this.groups.get(group);
    if (model === undefined) throw new Error(`received a frame for unknown group ${group}`);
    return kind === FRAME.write && decodeBatchKind(frameBody(frame)) === 'crossShard'
      ? this.#executeCrossShard(model, frame)
      : model.handle(frame);
  }

  /**
   * Runs a batch whose keys are in several shards atomically. `coordinator` is the group that received the batch: the
   * keys are moved to it, the batch is executed there, and the keys are moved back.
   */
  #executeCrossShard(coordinator: GroupModel, frame: Uint8Array): Uint8Array {
    const keys = new Set(decodeBatchKeys(frameBody(frame)).keys());
    for (const { first, end } of decodeBatchRanges(frameBody(frame)))
      for (const entry of [...this.groups.values()].flatMap(({ state }) => [...state.values()])) {
        const key = entry.key.toString('latin1');
        if (key >= first && (end === '' || key < end)) keys.add(key);
      }
    const participantOf = (key: string): GroupModel => this.groups.get(this.groupOf(key)) ?? coordinator;
    for (const key of keys) moveKey(key, participantOf(key), coordinator);
    const response = coordinator.handle(frame);
    for (const key of keys) moveKey(key, coordinator, participantOf(key));
    return response;
  }

  /** Returns the group that currently owns `key`. */
  groupOf(key: string): number {
    for (const [group, bounds] of this.#bounds) if (bounds !== null && contains(bounds, key)) return group;
    throw new Error(`no group owns key ${key}`);
  }

  /** Returns the revision of `key`, or undefined if the key does not exist. */
  revisionOf(key: string): number | undefined {
    return this.groups.get(this.groupOf(key))?.state.get(Buffer.from(key).toString('hex'))?.revision;
  }

  /**
   * Splits shards so that a group starts at each of `keys`. Before the first split, a new group takes over all keys
   * from the meta group.
   */
  split(...keys: string[]): void {
    if (this.#bounds.get(1) !== null) this.#splitAt(1, '');
    for (const key of keys) {
      const parent = this.groupOf(key);
      if (this.#bounds.get(parent)?.first !== key) this.#splitAt(parent, key);
    }
    this.#publishShardMap();
  }

  /** Moves the keys from `key` upwards to a new group. An empty `key` moves all keys. */
  #splitAt(parent: number, key: string): void {
    const parentModel = this.groups.get(parent);
    const bounds = this.#bounds.get(parent);
    if (parentModel === undefined || !bounds) throw new Error(`cannot split group ${parent}: it has no key range`);
    this.#bounds.set(parent, key === '' ? null : { ...bounds, end: key });
    const child = this.#createGroup(this.groups.size + 1, { first: key, end: bounds.end });
    // The child continues from the parent's revision, and keeps its limit on the size of scan pages.
    child.revision = parentModel.revision;
    child.pageEntriesMax = parentModel.pageEntriesMax;
    for (const [hexKey, stored] of parentModel.state) {
      if (stored.key.toString() < key) continue;
      child.state.set(hexKey, stored);
      parentModel.state.delete(hexKey);
    }
  }

  #createGroup(group: number, bounds: Bounds): GroupModel {
    const model = new GroupModel(this.applied);
    model.owns = (requested) => owns(this.#bounds.get(group) ?? null, requested);
    model.lockedKeys = this.lockedKeys;
    this.groups.set(group, model);
    this.#bounds.set(group, bounds);
    return model;
  }

  #publishShardMap(): void {
    const shards = [...this.#bounds]
      .flatMap(([group, bounds]) => (bounds === null ? [] : [{ start: Buffer.from(bounds.first), group }]))
      .sort((a, b) => Buffer.compare(a.start, b.start));
    this.maps.push({ version: this.maps.length, shards });
  }
}

/**
 * Moves `key` to another group. Raises that group's revision to the source's, so that the key's revision never
 * decreases.
 */
function moveKey(key: string, from: GroupModel, to: GroupModel): void {
  const hexKey = Buffer.from(key).toString('hex');
  const stored = from.state.get(hexKey);
  from.state.delete(hexKey);
  if (stored !== undefined) to.state.set(hexKey, stored);
  to.revision = Math.max(to.revision, from.revision);
}

function contains({ first, end }: Bounds, key: string): boolean {
  return key >= first && (end === '' || key < end);
}

/** Mirrors the storage engine's check: a group rejects a request that reaches outside its bounds. */
function owns(bounds: Bounds | null, requested: RequestedKeys): boolean {
  if (bounds === null) return false;
  // An empty key, as in a session registration, is accepted by every group that has a key range.
  if ('keys' in requested)
    return requested.keys.every((key) => key.length === 0 || contains(bounds, Buffer.from(key).toString()));
  const [first, end] = [Buffer.from(requested.first).toString(), Buffer.from(requested.end).toString()];
  return first >= bounds.first && (bounds.end === '' || (end !== '' && end <= bounds.end));
}

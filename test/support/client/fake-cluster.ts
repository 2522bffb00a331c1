// A fake sharded store for client tests. Its groups can split, and it can serve an outdated shard map.
import { FRAME, frameBody, readFrameHeader } from '../../../ts/proto/frame.js';
import { decodeBatchKeys, decodeBatchKind } from '../../../ts/proto/loans.js';
import { encodeShardMap, type ShardMap } from '../../../ts/proto/shard-map.js';
import { type Applied, type Asked, Model } from './model.js';

/** The key range [first, end). An empty `end` means that the range has no upper bound. */
interface Bounds {
  readonly first: string;
  readonly end: string;
}

export class FakeCluster {
  readonly groups = new Map<number, Model>();
  /** The commands that all groups have applied, in order. */
  readonly applied: Applied[] = [];
  /** Every version of the shard map, oldest first. */
  readonly maps: ShardMap[] = [];
  /** The number of versions by which the served shard map lags the current one. */
  behind = 0;
  readonly #bounds = new Map<number, Bounds | null>();

  constructor() {
    this.#open(1, { first: '', end: '' });
    this.#tell();
  }

  handle(frame: Uint8Array): Uint8Array {
    const { kind, group, request } = readFrameHeader(frame);
    if (kind === FRAME.shards) {
      const known = this.maps[Math.max(0, this.maps.length - 1 - this.behind)];
      if (known === undefined) throw new Error('the fake cluster has no shard map');
      return encodeShardMap(known, 1, request);
    }
    const model = this.groups.get(group);
    if (model === undefined) throw new Error(`received a frame for unknown group ${group}`);
    return kind === FRAME.write && decodeBatchKind(frameBody(frame)) === 'wide'
      ? this.#atHome(model, frame)
      : model.handle(frame);
  }

  /**
   * Runs a cross-shard batch atomically: moves its keys to the coordinator, executes it there and moves the keys back.
   */
  #atHome(home: Model, frame: Uint8Array): Uint8Array {
    const keys = [...decodeBatchKeys(frameBody(frame)).keys()];
    const ownerOf = (key: string): Model => this.groups.get(this.groupOf(key)) ?? home;
    for (const key of keys) carry(key, ownerOf(key), home);
    const answer = home.handle(frame);
    for (const key of keys) carry(key, home, ownerOf(key));
    return answer;
  }

  /** Returns the group that currently owns `key`. */
  groupOf(key: string): number {
    for (const [group, bounds] of this.#bounds) if (bounds !== null && isIn(bounds, key)) return group;
    throw new Error(`no group owns key ${key}`);
  }

  /** Returns the revision of `key`, or undefined if the key does not exist. */
  revisionOf(key: string): number | undefined {
    return this.groups.get(this.groupOf(key))?.state.get(Buffer.from(key).toString('hex'))?.revision;
  }

  /**
   * Splits shards so that a group starts at each of `keys`. The first call first moves all keys out of the meta group.
   */
  split(...keys: string[]): void {
    if (this.#bounds.get(1) !== null) this.#move(1, '');
    for (const key of keys) {
      const parent = this.groupOf(key);
      if (this.#bounds.get(parent)?.first !== key) this.#move(parent, key);
    }
    this.#tell();
  }

  #move(parent: number, key: string): void {
    const from = this.groups.get(parent);
    const bounds = this.#bounds.get(parent);
    if (from === undefined || !bounds) throw new Error(`cannot split group ${parent}: it has no key range`);
    this.#bounds.set(parent, key === '' ? null : { ...bounds, end: key });
    const child = this.#open(this.groups.size + 1, { first: key, end: bounds.end });
    child.revision = from.revision;
    child.pageEntriesMax = from.pageEntriesMax;
    for (const [name, stored] of from.state) {
      if (stored.key.toString() < key) continue;
      child.state.set(name, stored);
      from.state.delete(name);
    }
  }

  #open(group: number, bounds: Bounds): Model {
    const model = new Model(this.applied);
    model.owns = (asked) => owns(this.#bounds.get(group) ?? null, asked);
    this.groups.set(group, model);
    this.#bounds.set(group, bounds);
    return model;
  }

  #tell(): void {
    const shards = [...this.#bounds]
      .flatMap(([group, bounds]) => (bounds === null ? [] : [{ start: Buffer.from(bounds.first), group }]))
      .sort((a, b) => Buffer.compare(a.start, b.start));
    this.maps.push({ version: this.maps.length, shards });
  }
}

function carry(key: string, from: Model, to: Model): void {
  const name = Buffer.from(key).toString('hex');
  const stored = from.state.get(name);
  from.state.delete(name);
  if (stored !== undefined) to.state.set(name, stored);
  to.revision = Math.max(to.revision, from.revision);
}

function isIn({ first, end }: Bounds, key: string): boolean {
  return key >= first && (end === '' || key < end);
}

/** Mirrors the storage engine's check: a group rejects a request that reaches outside its bounds. */
function owns(bounds: Bounds | null, asked: Asked): boolean {
  if (bounds === null) return false;
  if ('keys' in asked) return asked.keys.every((key) => key.length === 0 || isIn(bounds, Buffer.from(key).toString()));
  const [first, end] = [Buffer.from(asked.first).toString(), Buffer.from(asked.end).toString()];
  return first >= bounds.first && (bounds.end === '' || (end !== '' && end <= bounds.end));
}

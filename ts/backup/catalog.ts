// The catalog of a backup location.
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Random } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { formatTime } from '../base/format.js';
import { toFileError } from './directory-target.js';
import {
  type BackupDescription,
  type BackupObject,
  decodeFile,
  decodePositions,
  encodeObject,
  formatObjectName,
  parseObjectName,
  type RestorePoint,
} from './object-format.js';
import { OWNER_PREFIX, writeOwnerMarker } from './owner-marker.js';
import { type Chain, PointIndex, type TimeRange } from './point-index.js';
import type { BackupTarget } from './target.js';

export type { Chain, RestorePoint, TimeRange };

/** A restore point with the change-log positions from which the next incremental backup starts. */
export interface PositionedPoint extends RestorePoint {
  readonly positions: string;
}

export interface CatalogOptions {
  /** Needed to add and prune backups. The location is claimed for this cluster. */
  readonly writer?: { readonly clusterId: string; readonly random: Random };
  /** Aborts all operations of the catalog. */
  readonly signal?: AbortSignal | undefined;
  /** Called when the catalog finds a damaged backup, and continues without it. */
  readonly onDamage?: (error: EraftError) => void;
}

const CONCURRENT_DOWNLOADS = 8;

const isDamage = (error: unknown): error is EraftError => EraftError.is(error) && error.code === 'ERAFT_DATA_DAMAGED';

/**
 * The restore points in a backup location. Only `open` and `prune` list the location. In between, the catalog knows its
 * own additions but not those of other nodes, so a node opens it again whenever it becomes the leader. All methods may
 * run concurrently. docs/internals/backup-catalog.md describes the design.
 *
 * A writer finds the end of the chain with `latest`. It then calls `newPoint` for each captured state, and stores the
 * point with `addIncrement`, `addFull` or both.
 */
export class Catalog {
  readonly #target: BackupTarget;
  readonly #writer: CatalogOptions['writer'];
  readonly #signal: AbortSignal | undefined;
  readonly #onDamage: CatalogOptions['onDamage'];
  #index = new PointIndex([]);
  /** The backups that have failed their checksums, by name. They are left out of the index. */
  readonly #damaged = new Map<string, BackupObject>();
  /** The full backup that an unfinished prune has read back, so that its retries do not download it again. */
  #verifiedName: string | undefined;
  #sequence = 0;
  /** The results of the listings in progress, which may miss an object that is added meanwhile. */
  readonly #listings = new Set<Map<string, BackupObject>>();
  /** For each full backup that is being uploaded, the ids of the points that it will make restorable. */
  readonly #pendingChains = new Set<Set<string>>();

  private constructor(target: BackupTarget, { writer, signal, onDamage }: CatalogOptions) {
    this.#onDamage = onDamage;
    this.#target = target;
    this.#writer = writer;
    this.#signal = signal;
  }

  /** @throws {@link EraftError} `ERAFT_DATA_MISMATCH` if the location holds backups of another cluster. */
  static async open(target: BackupTarget, options: CatalogOptions = {}): Promise<Catalog> {
    const catalog = new Catalog(target, options);
    const claimants = await catalog.#refresh();
    // A listing is not atomic, so it may have missed a link of a chain that was being extended or pruned.
    if (catalog.orphans().length > 0) await catalog.#refresh();
    if (options.writer !== undefined && catalog.clusterId === undefined) await catalog.#claim(claimants);
    return catalog;
  }

  /** The cluster that made the backups, or undefined if there are none. */
  get clusterId(): string | undefined {
    return this.#index.objects[0]?.clusterId;
  }

  /** The restorable point that was made last. */
  get newestPoint(): RestorePoint | undefined {
    return this.#index.newest?.point;
  }

  /** The point of the last complete full backup. */
  get newestFull(): RestorePoint | undefined {
    return this.#index.newestFull?.point;
  }

  /** Returns all restorable points, ordered by time. */
  points(): RestorePoint[] {
    return this.#index.points();
  }

  /** Returns the recoverable ranges, ordered by time. The cost does not depend on the number of points. */
  ranges(): TimeRange[] {
    return this.#index.ranges();
  }

  /** Returns the intervals between the recoverable ranges. */
  gaps(): TimeRange[] {
    return this.ranges().flatMap(({ toMs }, index, ranges) => {
      const next = ranges[index + 1];
      return next === undefined ? [] : [{ fromMs: toMs, toMs: next.fromMs }];
    });
  }

  /** Returns the chains that together contain every restorable point, oldest first. */
  chains(): Chain[] {
    return this.#index.chains();
  }

  /** Returns the incremental backups that cannot be restored, because an earlier file of their chain has been lost. */
  orphans(): BackupObject[] {
    return this.#index.orphans();
  }

  /**
   * Returns the chain of the newest point that is not after `timeMs`, or by default of the point that was made last.
   *
   * @throws {@link EraftError} `ERAFT_DATA_MISSING` if there is no such point, or `ERAFT_DATA_DAMAGED` if a file of its
   *   chain has been lost.
   */
  chainAt(timeMs = Number.POSITIVE_INFINITY): Chain {
    const { location } = this.#target;
    const points = this.points();
    const point =
      timeMs === Number.POSITIVE_INFINITY ? this.newestPoint : points.findLast((each) => each.timeMs <= timeMs);
    const orphan = this.orphans().find(
      (each) => each.point.timeMs <= timeMs && each.point.timeMs > (point?.timeMs ?? -1),
    );
    if (orphan !== undefined) {
      const advice = point === undefined ? '' : `, or restore the last point before it, ${formatTime(point.timeMs)}`;
      throw new EraftError(
        'ERAFT_DATA_DAMAGED',
        `the backup before ${orphan.name} is missing from ${location}. Put it back${advice}.`,
      );
    }
    if (point !== undefined) return this.#index.chainTo(point);
    throw new EraftError(
      'ERAFT_DATA_MISSING',
      points[0] === undefined
        ? `${location} has no restore point. Check the location with eraft backup status.`
        : `${location} has no restore point that early. The oldest one is ${formatTime(points[0].timeMs)}.`,
    );
  }

  /**
   * Copies a chain into the existing directory `dir`, which the caller removes, and returns the paths of the files.
   *
   * @throws {@link EraftError} `ERAFT_DATA_DAMAGED` if an object is damaged, truncated or was replaced by another.
   */
  async download(chain: Chain, dir: string): Promise<{ full: string; increments: string[] }> {
    const remaining = [chain.full, ...chain.increments].reverse();
    const errors: unknown[] = [];
    const downloadRemaining = async (): Promise<void> => {
      for (let object = remaining.pop(); object !== undefined && errors.length === 0; object = remaining.pop())
        await writeFile(join(dir, object.name), this.read(object), { mode: 0o600 }).catch((error) => {
          if (isDamage(error)) this.#exclude(object);
          errors.push(error);
        });
    };
    await Promise.all(Array.from({ length: CONCURRENT_DOWNLOADS }, downloadRemaining));
    if (errors.length > 0) throw toFileError(`download the backup to ${dir}`, errors[0]);
    return { full: join(dir, chain.full.name), increments: chain.increments.map(({ name }) => join(dir, name)) };
  }

  /** Like `download`, but after damage it continues with any other chain that leads to the same point. */
  async downloadPoint(chain: Chain, dir: string): ReturnType<Catalog['download']> {
    try {
      return await this.download(chain, dir);
    } catch (error) {
      if (!isDamage(error) || !this.#index.isRestorable(chain.point.id)) throw error;
      this.#onDamage?.(error);
      return await this.downloadPoint(this.#index.chainTo(chain.point), dir);
    }
  }

  /** Streams one file of a chain. If the file is damaged, the stream ends with `ERAFT_DATA_DAMAGED`. */
  read({ name }: BackupObject): AsyncIterable<Uint8Array> {
    return decodeFile(name, this.#target.get(name, this.#signal));
  }

  /** Reads the positions of `newestPoint`. Returns undefined if there is no intact point to continue from. */
  async latest(): Promise<PositionedPoint | undefined> {
    if (this.#index.newest === undefined) return undefined;
    const { name, point } = this.#index.newest;
    try {
      return { ...point, positions: await decodePositions(name, this.#target.get(name, this.#signal)) };
    } catch (error) {
      if (EraftError.is(error) && ['ERAFT_DATA_DAMAGED', 'ERAFT_DATA_MISSING'].includes(error.code)) return undefined;
      throw error;
    }
  }

  /** Assigns an id and a sequence number to a captured state. Store it with `addFull`, `addIncrement`, or both. */
  newPoint({ startedAtMs, timeMs, positions }: Omit<PositionedPoint, 'id' | 'sequence'>): PositionedPoint {
    const { random } = this.#requireWriter();
    const id = Array.from({ length: 16 }, () => Math.floor(random() * 16).toString(16)).join('');
    return {
      id,
      sequence: ++this.#sequence,
      startedAtMs: Math.floor(startedAtMs),
      timeMs: Math.ceil(timeMs),
      positions,
    };
  }

  /** Uploads a full backup of `point`. Incremental backups may follow the point while the upload runs. */
  async addFull(point: PositionedPoint, file: AsyncIterable<Uint8Array>): Promise<void> {
    const pendingChain = new Set([point.id]);
    this.#pendingChains.add(pendingChain);
    try {
      await this.#upload(point, { previousId: undefined, isProvisional: false }, file);
    } finally {
      this.#pendingChains.delete(pendingChain);
    }
  }

  /**
   * Uploads the changes from `previous` to `point`.
   *
   * @throws {@link EraftError} `ERAFT_HISTORY_LOST` if `previous` is not restorable, and no running upload will make it
   *   so. A new full backup is needed then.
   */
  async addIncrement(point: PositionedPoint, previous: RestorePoint, file: AsyncIterable<Uint8Array>): Promise<void> {
    if (point.sequence <= previous.sequence) throw new RangeError('a point must be newer than its predecessor');
    const isProvisional = !this.#index.isRestorable(previous.id);
    const pendingChain = [...this.#pendingChains].find((ids) => ids.has(previous.id));
    if (isProvisional && pendingChain === undefined)
      throw new EraftError('ERAFT_HISTORY_LOST', `the current chain in ${this.#target.location} is incomplete`);
    await this.#upload(point, { previousId: previous.id, isProvisional }, file);
    pendingChain?.add(point.id);
  }

  /**
   * Deletes the backups that no restore to `cutoffMs` or later needs, but never the last chain, and returns their
   * number. It lists the location, and reads the full backup that replaces them. That can take long, so call it rarely,
   * and keep adding points meanwhile.
   */
  async prune(cutoffMs: number): Promise<number> {
    this.#requireWriter();
    await this.#refresh();
    const expired = new Set(await this.#findReplaced(cutoffMs));
    if (expired.size > 0) this.#index = new PointIndex(this.#index.objects.filter((object) => !expired.has(object)));
    for (const { name } of expired) {
      await this.#target.delete(name, this.#signal);
      this.#damaged.delete(name);
    }
    this.#verifiedName = undefined;
    await this.#target.discardAbandonedUploads(this.#signal);
    return expired.size;
  }

  /** Returns the expired backups, once the full backup that replaces them has been read back intact. */
  async #findReplaced(cutoffMs: number): Promise<BackupObject[]> {
    for (;;) {
      const [base, expired] = [this.#index.baseAt(cutoffMs), this.#index.expired(cutoffMs)];
      if (base === undefined || expired.length === 0) return [];
      // The index may have changed while the backup was read.
      if (base.name === this.#verifiedName)
        return [...expired, ...[...this.#damaged.values()].filter(({ point }) => point.sequence < base.point.sequence)];
      try {
        for await (const _ of this.read(base));
        this.#verifiedName = base.name;
      } catch (error) {
        if (!isDamage(error)) throw error;
        this.#exclude(base);
        this.#onDamage?.(error);
      }
    }
  }

  #exclude(damaged: BackupObject): void {
    this.#damaged.set(damaged.name, damaged);
    this.#index = new PointIndex(this.#index.objects.filter(({ name }) => name !== damaged.name));
  }

  async #upload(
    { positions, ...point }: PositionedPoint,
    link: Pick<BackupDescription, 'previousId' | 'isProvisional'>,
    file: AsyncIterable<Uint8Array>,
  ): Promise<void> {
    const description = { clusterId: this.#requireWriter().clusterId, point, ...link };
    const object = { ...description, name: formatObjectName(description), bytes: 0 };
    async function* countBytes(): AsyncGenerator<Uint8Array> {
      for await (const chunk of encodeObject(object.name, positions, file)) {
        object.bytes += chunk.length;
        yield chunk;
      }
    }
    await this.#target.put(object.name, countBytes(), this.#signal);
    this.#index = this.#index.add(object);
    for (const listing of this.#listings) listing.set(object.name, object);
  }

  /** Rebuilds the index from a listing, and returns the ids of the clusters that have claimed the location. */
  async #refresh(): Promise<string[]> {
    const listing = new Map<string, BackupObject>();
    const claimants: string[] = [];
    let clusterId = this.#writer?.clusterId;
    this.#listings.add(listing);
    try {
      for await (const stored of this.#target.list(this.#signal)) {
        if (stored.name.startsWith(OWNER_PREFIX)) claimants.push(stored.name.slice(OWNER_PREFIX.length));
        const object = parseObjectName(stored);
        if (object === undefined) continue;
        clusterId ??= object.clusterId;
        if (object.clusterId !== clusterId) throw this.#mismatchError(object.clusterId, clusterId);
        this.#sequence = Math.max(this.#sequence, object.point.sequence);
        listing.set(object.name, object);
      }
    } finally {
      this.#listings.delete(listing);
    }
    for (const { name, bytes } of this.#damaged.values())
      if (listing.get(name)?.bytes === bytes) listing.delete(name);
      else this.#damaged.delete(name); // it was deleted or replaced
    this.#index = new PointIndex(listing.values());
    return claimants;
  }

  /** Each cluster writes its marker before it looks for others, so of two that claim at once, at most one succeeds. */
  async #claim(claimants: readonly string[]): Promise<void> {
    const { clusterId } = this.#requireWriter();
    let rival = claimants.find((id) => id !== clusterId);
    if (rival === undefined) {
      await writeOwnerMarker(this.#target, clusterId, this.#signal);
      rival = (await this.#refresh()).find((id) => id !== clusterId);
      if (rival === undefined) return;
      if (!claimants.includes(clusterId)) await this.#target.delete(OWNER_PREFIX + clusterId, this.#signal);
    }
    throw this.#mismatchError(rival, clusterId);
  }

  #mismatchError(foundId: string, expectedId: string): EraftError {
    return new EraftError(
      'ERAFT_DATA_MISMATCH',
      `${this.#target.location} has files of cluster ${foundId}, so it cannot hold the backups of cluster ${expectedId}. Give each cluster its own directory or prefix.`,
    );
  }

  #requireWriter(): NonNullable<CatalogOptions['writer']> {
    if (this.#writer === undefined) throw new TypeError('the catalog was opened for reading');
    return this.#writer;
  }
}

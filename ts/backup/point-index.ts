// The catalog's in-memory index of restore points (see catalog.ts).
import type { BackupObject, RestorePoint } from './object-format.js';

/** An interval between two restore points, in Unix milliseconds. */
export interface TimeRange {
  readonly fromMs: number;
  readonly toMs: number;
}

/** The backups from which `point` is restored, in order. */
export interface Chain {
  readonly point: RestorePoint;
  readonly full: BackupObject;
  readonly increments: readonly BackupObject[];
}

/** A longer time without a restore point is a gap, even if the chain continues after it. */
const POINT_INTERVAL_MS_MAX = 120_000;

interface Entry {
  /** The point's full backup if it has one, and otherwise its incremental backup. */
  object: BackupObject;
  /** Shared by the points of one range. */
  readonly range: { fromMs: number; toMs: number };
}

const isFull = (object: BackupObject): boolean => object.previousId === undefined;

/** Sorts by sequence number, and a point's incremental backup before its full backup. */
function compareObjects(a: BackupObject, b: BackupObject): number {
  return a.point.sequence - b.point.sequence || Number(isFull(a)) - Number(isFull(b));
}

/**
 * Derives from the names of backups which points can be restored, and which backups have expired. It does no I/O. A
 * point is restorable if incremental backups link it to a full backup. Chains branch if a deposed leader keeps writing.
 */
export class PointIndex {
  readonly #objects: BackupObject[] = [];
  readonly #restorable = new Map<string, Entry>();
  readonly #ranges: TimeRange[] = [];
  #newest: BackupObject | undefined;
  #newestFull: BackupObject | undefined;

  constructor(objects: Iterable<BackupObject>) {
    for (const object of [...objects].sort(compareObjects)) this.#append(object);
  }

  get objects(): readonly BackupObject[] {
    return this.#objects;
  }

  /** A backup of the restorable point with the highest sequence number. */
  get newest(): BackupObject | undefined {
    return this.#newest;
  }

  get newestFull(): BackupObject | undefined {
    return this.#newestFull;
  }

  /** Returns this index, modified, if the object sorts last, as most do. Otherwise it builds a new one. */
  add(object: BackupObject): PointIndex {
    const last = this.#objects.at(-1);
    if (last !== undefined && compareObjects(last, object) >= 0)
      return new PointIndex([...this.#objects.filter(({ name }) => name !== object.name), object]);
    this.#append(object);
    return this;
  }

  isRestorable(pointId: string): boolean {
    return this.#restorable.has(pointId);
  }

  points(): RestorePoint[] {
    return Array.from(this.#restorable.values(), ({ object }) => object.point).sort((a, b) => a.timeMs - b.timeMs);
  }

  /** Returns the incremental backups that have lost an earlier part of their chain. */
  orphans(): BackupObject[] {
    // The full backup before a provisional one may never have been completed, in which case nothing was lost.
    return this.#objects.filter(({ point, isProvisional }) => !isProvisional && !this.isRestorable(point.id));
  }

  ranges(): TimeRange[] {
    const merged: Entry['range'][] = [];
    for (const range of this.#ranges.toSorted((a, b) => a.fromMs - b.fromMs)) {
      const last = merged.at(-1);
      if (last !== undefined && range.fromMs <= last.toMs) last.toMs = Math.max(last.toMs, range.toMs);
      else merged.push({ ...range });
    }
    return merged;
  }

  /** Returns the shortest chain of a restorable point. */
  chainTo(point: RestorePoint): Chain {
    const [full, ...increments] = [...this.#ancestry(point.id)].reverse();
    if (full === undefined) throw new RangeError(`the point ${point.id} is not restorable`);
    return { point, full, increments };
  }

  /** Returns the chains that no other chain extends. Together they contain every restorable point. */
  chains(): Chain[] {
    const continued = new Set(Array.from(this.#restorable.values(), ({ object }) => object.previousId));
    return this.points()
      .filter(({ id }) => !continued.has(id))
      .map((point) => this.chainTo(point));
  }

  /** Returns the full backup that replaces the `expired` ones. */
  baseAt(cutoffMs: number): BackupObject | undefined {
    return this.#objects.findLast((object) => isFull(object) && object.point.timeMs <= cutoffMs);
  }

  /**
   * Returns the backups that no restore to `cutoffMs` or later needs. Each comes before the backup that it follows, so
   * an interrupted deletion leaves only complete chains.
   *
   * SAFETY: retention keeps the last restorable chain, with any clock and any number of concurrent callers.
   * Claim:   the full backup with the highest sequence number is never deleted, nor is any backup that follows it.
   * Why:     a caller deletes only below the sequence number of a complete full backup that it has listed. Of those
   *          backups, it keeps the ancestors of every point that it keeps, which covers the branch of a second writer.
   * Assumes: objects are immutable, and sequence numbers grow along a chain.
   * Tested:  test/unit/backup/catalog.test.ts
   */
  expired(cutoffMs: number): BackupObject[] {
    const base = this.baseAt(cutoffMs);
    if (base === undefined) return [];
    const isRetained = ({ point }: BackupObject) => point.sequence >= base.point.sequence || point.timeMs > cutoffMs;
    const needed = new Set<BackupObject>();
    for (const { point } of this.#objects.filter(isRetained)) {
      for (const object of this.#ancestry(point.id)) {
        if (needed.has(object)) break;
        needed.add(object);
      }
    }
    return this.#objects.filter((object) => !isRetained(object) && !needed.has(object)).reverse();
  }

  /** Yields a point's chain backwards, or nothing if the point is not restorable. */
  *#ancestry(pointId: string): Generator<BackupObject> {
    for (let entry = this.#restorable.get(pointId); entry !== undefined; entry = this.#previous(entry.object))
      yield entry.object;
  }

  #previous({ previousId }: BackupObject): Entry | undefined {
    return previousId === undefined ? undefined : this.#restorable.get(previousId);
  }

  #append(object: BackupObject): void {
    this.#objects.push(object);
    const previous = this.#previous(object);
    if (isFull(object)) this.#newestFull = object;
    else if (previous === undefined) return;
    this.#newest = object;
    const entry = this.#restorable.get(object.point.id);
    if (entry === undefined)
      this.#restorable.set(object.point.id, { object, range: this.#extendRange(previous, object.point) });
    else if (isFull(object)) entry.object = object;
  }

  #extendRange(previous: Entry | undefined, { timeMs }: RestorePoint): Entry['range'] {
    if (previous === undefined || Math.abs(timeMs - previous.object.point.timeMs) > POINT_INTERVAL_MS_MAX) {
      const range = { fromMs: timeMs, toMs: timeMs };
      this.#ranges.push(range);
      return range;
    }
    previous.range.fromMs = Math.min(previous.range.fromMs, timeMs);
    previous.range.toMs = Math.max(previous.range.toMs, timeMs);
    return previous.range;
  }
}

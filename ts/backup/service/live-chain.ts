import { invariant } from '../../base/invariant.js';
import { KiB, MiB } from '../../base/limits.js';
import type { ChainLink, RestorePoint } from '../target/object-format.js';
import { addRange, type ChainSummary, GAP_MS_MIN, rangesBetween, type TimeRange } from '../target/point-index.js';

/** A restore point with the change-log positions from which the next incremental backup starts. */
export interface PositionedPoint extends RestorePoint {
  readonly positions: string;
}

/** A new chain is unlisted until a listing of the target shows its full backup. Only a listing makes it restorable. */
type ChainState =
  | { readonly kind: 'unlisted' }
  | { readonly kind: 'restorable'; readonly listed: ChainSummary }
  | { readonly kind: 'broken'; readonly reason: string };

/** An idle store uploads a point this often, so that a listing shows that the time since the last one is no gap. */
const IDLE_POINT_INTERVAL_MS = 600_000;
/** A chain is long once its incremental backups reach this size, and twice that of its full backup. */
const LONG_CHAIN_BYTES = 1_024 * MiB;
/** What each incremental backup counts in addition to its size, because a restore fetches it separately. */
const FILE_COST_BYTES = 256 * KiB;

/** The chain to which the leader adds restore points. */
export class LiveChain {
  state: ChainState = { kind: 'unlisted' };
  /** The periods that were added since the last listing. They count only while the chain is restorable. */
  ranges: TimeRange[] = [];
  #last: PositionedPoint;
  #unchangedUntilMs: number;

  constructor(last: PositionedPoint) {
    this.#last = last;
    this.#unchangedUntilMs = last.timeMs;
  }

  /** The point that the next incremental backup follows. */
  get last(): PositionedPoint {
    return this.#last;
  }

  /** The latest time at which `last` was the current state. */
  get unchangedUntilMs(): number {
    return this.#unchangedUntilMs;
  }

  get isRestorable(): boolean {
    return this.state.kind === 'restorable';
  }

  /** Describes how the next incremental backup follows `last`. */
  get nextLink(): ChainLink {
    const unchangedUntilMs = this.#unchangedUntilMs > this.#last.timeMs ? this.#unchangedUntilMs : undefined;
    return { previousId: this.#last.id, unchangedUntilMs, isProvisional: this.state.kind === 'unlisted' };
  }

  /** Returns true if the chain is broken or too long, or if its full backup is at least `fullEveryMs` old. */
  needsFull(nowMs: number, fullEveryMs: number): boolean {
    if (this.state.kind !== 'restorable') return true;
    const { full, bytes, pointCount } = this.state.listed;
    const isLong = bytes - full.bytes + pointCount * FILE_COST_BYTES >= Math.max(LONG_CHAIN_BYTES, 2 * full.bytes);
    // The difference is negative after a clock that was ahead has been corrected.
    return isLong || Math.abs(nowMs - full.point.timeMs) >= fullEveryMs;
  }

  /** Returns true if an unchanged state needs no upload. After an outage it does, so that the gap is recorded. */
  maySkipPoint(nowMs: number): boolean {
    const isContinuous = Math.abs(nowMs - this.#unchangedUntilMs) <= GAP_MS_MIN;
    return this.isRestorable && isContinuous && Math.abs(nowMs - this.#last.timeMs) < IDLE_POINT_INTERVAL_MS;
  }

  onUnchanged(untilMs: number): void {
    this.#unchangedUntilMs = Math.max(this.#unchangedUntilMs, Math.floor(untilMs));
    addRange(this.ranges, { fromMs: this.#last.timeMs, toMs: this.#unchangedUntilMs });
  }

  onUploaded(point: PositionedPoint, link: ChainLink): void {
    invariant(link.previousId === this.#last.id, 'an incremental backup follows the last point of its chain');
    for (const range of rangesBetween(this.#last, link, point)) addRange(this.ranges, range);
    this.#last = point;
    this.#unchangedUntilMs = point.timeMs;
  }

  /** Called when a listing has shown that `point` is restorable. From then on, `listed` has the times before it. */
  onListed(listed: ChainSummary, { timeMs }: RestorePoint): void {
    this.state = { kind: 'restorable', listed };
    const later = this.ranges.filter(({ toMs }) => toMs > timeMs);
    this.ranges = later.map(({ fromMs, toMs }) => ({ fromMs: Math.max(fromMs, timeMs), toMs }));
  }
}

import type { Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { FanOutPacer } from '../../base/fan-out-pacer.js';
import { ALL_KEYS } from '../../base/key-range.js';
import { KiB, LIMITS } from '../../base/limits.js';
import type { Pool } from '../../base/pool.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import { type ChangeRequest, encodeChangeRequest, encodeNoChanges } from '../../proto/change-frames.js';
import { COMMAND, encodeSingleCommand, SMALLEST_KEY } from '../../proto/command-batch.js';
import { frameBody } from '../../proto/frame.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { InternalClient } from '../internal-client.js';
import type { NodeDeps } from '../node-deps.js';
import type { PendingRequest } from '../pending-request.js';
import { checkLocalReadsAllowed } from '../reads/local-reads.js';
import type { ReadExecutor } from '../reads/read-executor.js';
import { NO_TERM, ReadRound } from '../reads/read-round.js';
import { type WaitingWatch, WatcherSet } from './watchers.js';

/**
 * A group records its changes only while it is being watched. This is how often the feed proposes the `retainChanges`
 * command, which keeps the recording enabled.
 */
const RETENTION_RENEW_MS = LIMITS.changeLogRetentionMs / 10;
/** Watchers are swept (see `#sweep`) this often, and also whenever the change log has grown by `SWEEP_BYTES`. */
const SWEEP_MS = 1_000;
const SWEEP_BYTES = LIMITS.changeLogBytesMax / 16;
/**
 * A watcher that has advanced this far without a matching change is sent its new position. Otherwise the change log
 * would soon be trimmed past the last position that the client knows, and the client could not resume on another
 * replica.
 */
const PROGRESS_NOTIFY_BYTES = LIMITS.changeLogBytesMax / 2;
/** A scan for the most advanced watchers starts at most this many bytes before the highest watcher position. */
const HEAD_WINDOW_BYTES = 256 * KiB;
/**
 * While watchers are waiting, the feed asks the replica to apply committed entries at once. A cooldown follows each
 * request. It lasts 1 ms, plus 1 ms per this many bytes of changes since the previous cooldown began.
 */
const APPLY_COOLDOWN_BYTES_PER_MS = 4 * KiB;

/** Matches every key and, with all bits of `kinds` set, every kind of change. */
const ALL_CHANGES_REQUEST = { ...ALL_KEYS, kinds: 0xff, pageBytes: 128 * KiB };

interface ChangeFeedDeps
  extends NodeDeps<'cluster' | 'turns' | 'tags' | 'bufferPool' | 'stateMachine' | 'network' | 'clock' | 'limits'> {
  readonly client: InternalClient;
}

/**
 * Serves watches from one group's change log, as far as the local replica has applied it. A position is a byte offset
 * in it. A watch is a long poll: each request receives one page of changes, and the client then sends the next request.
 * A *watcher* is a request that waits for a change.
 *
 * The feed does not buffer changes. Instead, a *scan* reads the keys of new changes once for all watchers. For each
 * watcher that matches, the read executor then reads a page of changes and sends it.
 */
export class ChangeFeed {
  readonly #deps: ChangeFeedDeps;
  readonly #replica: ReplicaHandle;
  readonly #readExecutor: ReadExecutor;
  readonly #pool: Pool;
  readonly #watchers = new WatcherSet();
  /** Paces the reads of pages, which it groups by their position in the change log. */
  readonly #pacer: FanOutPacer<number>;
  /** The end of the change log at the last scan. */
  #endPosition = 0;
  /** The applied index when the last scan started, or -1 before the first scan. */
  #scannedAppliedIndex = -1;
  #isScanning = false;
  #scanCount = 0;
  #hadLeaderAtLastCheck = true;
  #lastSweepPosition = 0;
  #retentionRenewedAt = Number.NEGATIVE_INFINITY;
  #sweepTimer: Timer | null = null;
  #applyCooldown: Timer | null = null;
  #lastApplyPosition = 0;

  /** @param pool - The node-wide limit on the number and total size of watch requests. */
  constructor(deps: ChangeFeedDeps, replica: ReplicaHandle, readExecutor: ReadExecutor, pool: Pool) {
    this.#deps = deps;
    this.#replica = replica;
    this.#readExecutor = readExecutor;
    this.#pool = pool;
    this.#pacer = new FanOutPacer(deps.clock);
  }

  /** True if this replica is a follower whose disk is full or stalled, so that it cannot apply its leader's entries. */
  get isStalled(): boolean {
    const { role, leader } = this.#replica;
    return this.#replica.isDiskUnhealthy && role !== 'leader' && leader !== 0;
  }

  /**
   * Handles a watch request.
   *
   * @throws EraftError if the request is rejected.
   */
  handle(request: ChangeRequest, pending: PendingRequest): void {
    const localReadError = checkLocalReadsAllowed(this.#deps.cluster);
    if (localReadError !== null) throw localReadError;
    const bytes = request.first.length + request.end.length + (request.nextUnsentKey?.length ?? 0);
    if (!pending.fitsIn(this.#pool, bytes))
      throw new EraftError('ERAFT_OVERLOADED', `too many watchers on this node (${this.#pool.items}). Retry later`);
    pending.charge(this.#pool, bytes);
    // `nextUnsentKey` is set while the watch is still sending the keys' initial values, which needs no waiting.
    if (request.longPoll && request.nextUnsentKey === undefined) {
      const watcher = this.#watchers.add(request, pending);
      // A watcher that has left its cohort is already being served.
      pending.waitCancellably(() => {
        if (watcher.cohort.members.has(watcher)) this.#endWait(watcher);
      });
    } else this.#servePage(request, pending);
    this.#renewRetention();
    this.#requestApply();
    this.#scanChanges();
    this.#scheduleSweep();
  }

  /** Serves the watchers after the replica may have committed or applied entries. */
  onApplied(): void {
    if (this.#watchers.isEmpty) return;
    this.#requestApply();
    this.#scanChanges();
  }

  /** Fails all watchers. */
  failAll(makeError: (inDoubt: boolean) => EraftError): void {
    this.#sweepTimer?.cancel();
    this.#applyCooldown?.cancel();
    this.#fail(this.#watchers.all, makeError(/* inDoubt */ false));
  }

  #servePage(request: ChangeRequest, pending: PendingRequest): void {
    const { turns, bufferPool } = this.#deps;
    const body = frameBody(encodeChangeRequest(request));
    this.#pacer.add(request.position, (onEnded) => {
      const round = new ReadRound(this.#replica, bufferPool, NO_TERM);
      round.scans.push({ pending, body, onSnapshotMissing: null, onEnded });
      this.#readExecutor.add(round);
      turns.requestDataTurn();
    });
  }

  #renewRetention(): void {
    const { clock, stateMachine } = this.#deps;
    if (clock.now() - this.#retentionRenewedAt < RETENTION_RENEW_MS) return;
    this.#retentionRenewedAt = clock.now();
    const { groupId } = this.#replica;
    const range = stateMachine.keyRange(groupId);
    if (range === null || range.system) return;
    this.#deps.client.notify(retainChangesFrame(groupId, range.start));
  }

  /** Asks the replica to apply its committed entries now. A cooldown keeps the RocksDB writes large under load. */
  #requestApply(): void {
    if (this.#applyCooldown !== null || !this.#replica.hasEntriesToApply) return;
    const { clock, limits } = this.#deps;
    const cooldownMs = Math.min(
      1 + (this.#endPosition - this.#lastApplyPosition) / APPLY_COOLDOWN_BYTES_PER_MS,
      limits.applyIdleMs,
    );
    this.#lastApplyPosition = this.#endPosition;
    this.#applyCooldown = clock.after(cooldownMs, () => {
      this.#applyCooldown = null;
      if (!this.#watchers.isEmpty) this.#requestApply();
    });
    this.#replica.applyNow();
    this.#replica.scheduleData();
  }

  /** Reads the keys of one page of changes, for all watchers positioned within it. Only one scan runs at a time. */
  #scanChanges(): void {
    if (this.#isScanning || this.#replica.isStopped) return;
    const { groupId: group, appliedIndex: applied } = this.#replica;
    const position = this.#nextScanPosition(applied !== this.#scannedAppliedIndex);
    if (position === Number.POSITIVE_INFINITY) return;
    const { stateMachine, tags } = this.#deps;
    this.#isScanning = true;
    this.#scanCount += 1;
    const tag = tags.register((error, bytes, start, end) => {
      const body = Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start);
      if (error === undefined) this.#onScannedPage(body, position, applied);
      else this.#fail(this.#watchers.atPosition(position), error);
      this.#isScanning = false;
      this.#scanChanges();
    });
    const request = { ...ALL_CHANGES_REQUEST, group, position, keysOnly: true, longPoll: false };
    stateMachine.readChanges(group, tag, frameBody(encodeChangeRequest(request)));
  }

  /**
   * Returns the position to scan next, or Infinity if there is none. Scans alternate between the watchers that are
   * furthest behind and those furthest ahead, so that a watcher that is catching up does not delay the others.
   *
   * @param mayHaveGrown - True if entries were applied since the last scan, so that the change log may be longer now.
   */
  #nextScanPosition(mayHaveGrown: boolean): number {
    const positions = [...this.#watchers.positions];
    const unscanned = positions.filter(
      (position) => position < this.#endPosition || (mayHaveGrown && position === this.#endPosition),
    );
    if (unscanned.length === 0) return mayHaveGrown ? lowest(positions) : Number.POSITIVE_INFINITY;
    const minPosition = this.#scanCount % 2 === 0 ? 0 : unscanned.reduce((a, b) => Math.max(a, b)) - HEAD_WINDOW_BYTES;
    return lowest(unscanned.filter((position) => position >= minPosition));
  }

  /** Serves the watchers that match a change in the scanned page, and advances the others past it. */
  #onScannedPage(body: Buffer, start: number, applied: number): void {
    const { endPosition } = this.#watchers.advanceThrough(body, start, ({ request, pending }, position) =>
      this.#servePage({ ...request, position }, pending),
    );
    if (this.#scannedAppliedIndex < 0) this.#lastApplyPosition = endPosition;
    this.#endPosition = endPosition;
    this.#scannedAppliedIndex = applied;
    if (endPosition - this.#lastSweepPosition >= SWEEP_BYTES) this.#sweep();
  }

  #scheduleSweep(): void {
    if (this.#watchers.isEmpty) return;
    this.#sweepTimer ??= this.#deps.clock.after(SWEEP_MS, () => {
      this.#sweepTimer = null;
      this.#redirectIfIsolated();
      this.#sweep();
      this.#scheduleSweep();
    });
  }

  /**
   * Redirects watchers to another node if this replica receives no changes, because it has no leader or its disk is
   * stalled. Otherwise they would wrongly conclude that nothing has changed.
   */
  #redirectIfIsolated(): void {
    const { role, leader } = this.#replica;
    // Check the connection too: in a one-way partition, a follower knows its leader but cannot acknowledge, and so gets
    // no new entries.
    const hasLeader = role === 'leader' || (leader !== 0 && this.#deps.network.connected(nodeOf(leader)));
    // A missing leader counts only on the second check in a row, so that a short election does not disturb watchers.
    const isIsolated = this.isStalled || !(hasLeader || this.#hadLeaderAtLastCheck);
    if (isIsolated) for (const { pending } of this.#watchers.all) pending.rejectNotLeader();
    this.#hadLeaderAtLastCheck = hasLeader;
  }

  /**
   * Sends an empty page with the current position to watchers that are near their deadline or have advanced far, and
   * removes them. Also removes abandoned watchers.
   */
  #sweep(): void {
    const nearDeadline = this.#deps.clock.now() + 2 * SWEEP_MS;
    this.#lastSweepPosition = this.#endPosition;
    for (const watcher of this.#watchers.all) {
      // `cohort.position` is how far the scans have advanced this watcher, and `request.position` is the last position
      // that its client knows.
      const { pending, request, cohort } = watcher;
      const hasAdvancedFar = cohort.position - request.position >= PROGRESS_NOTIFY_BYTES;
      if (pending.releaseIfAbandoned() || pending.deadline <= nearDeadline || hasAdvancedFar) this.#endWait(watcher);
    }
  }

  #endWait(watcher: WaitingWatch): void {
    const { pending, cohort } = watcher;
    this.#watchers.delete(watcher);
    pending.reply(encodeNoChanges(cohort.position, pending.group, pending.requestId));
  }

  #fail(watchers: readonly WaitingWatch[], error: EraftError): void {
    for (const watcher of watchers) {
      this.#watchers.delete(watcher);
      watcher.pending.reject(error);
    }
  }
}

/** Returns a write that makes a shard record its changes. Its key only has to be in the shard. */
export function retainChangesFrame(group: number, start: Uint8Array): Uint8Array {
  return encodeSingleCommand(group, COMMAND.retainChanges, start.length > 0 ? start : SMALLEST_KEY);
}

function lowest(positions: readonly number[]): number {
  return positions.reduce((a, b) => Math.min(a, b), Number.POSITIVE_INFINITY);
}

import type { Timer } from '../../base/clock.js';
import { EraftError, errorCodeOf } from '../../base/errors.js';
import { KiB, LIMITS } from '../../base/limits.js';
import { isUnhealthy } from '../../host/disk-health.js';
import type { RaftDriver } from '../../host/group.js';
import { type ChangeRequest, encodeChangeRequest, encodeNoChanges } from '../../proto/change-frames.js';
import { COMMAND, SMALLEST_KEY, encodeSingleCommand } from '../../proto/command-batch.js';
import { frameBody } from '../../proto/frame.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { KvContext } from '../context.js';
import type { Gauge, Pending } from '../pending.js';
import { Round } from '../reads/round.js';
import { type ReadServing, stateRefusal } from '../reads/serving.js';
import { NOBODY } from '../requester.js';
import { type Watcher, Watchers } from './watchers.js';

/** How often the feed proposes a command that keeps the group's change log enabled. */
const KEEP_EVERY_MS = LIMITS.historyMs / 10;
/** Watchers are checked for timeouts this often, and also whenever the change log has grown by `SWEEP_BYTES`. */
const SWEEP_MS = 1_000;
const SWEEP_BYTES = LIMITS.historyBytesMax / 16;
/**
 * A watcher that has advanced this far without a match is sent its new position. Its old position would soon be
 * discarded, so it could not resume on another replica.
 */
const TELL_BYTES = LIMITS.historyBytesMax / 2;
/** Watchers within this distance of the most advanced watcher are scanned together with it. */
const NEAR_BYTES = 256 * KiB;
/**
 * While watchers are waiting, committed entries are applied immediately. The next apply is then delayed by 1 ms, plus 1
 * ms for each multiple of this many bytes of changes.
 */
const BYTES_PER_MS = 4 * KiB;

const OPEN = new Uint8Array(0);
const ALL_KEYS = { cluster: '', first: OPEN, end: OPEN, nextUnsentKey: OPEN, kinds: 0xff, pageBytes: 128 * KiB };

/**
 * Serves watches from one group's change log, as far as the local replica has applied it.
 *
 * The feed does not buffer changes. Watch requests wait here, and the keys of new changes are read once for all of
 * them. Each matching watcher then receives a page of changes, which is read like a scan page.
 */
export class ChangeFeed {
  readonly #context: KvContext;
  readonly #group: RaftDriver<Pending>;
  readonly #serving: ReadServing;
  readonly #gauge: Gauge;
  readonly #watchers = new Watchers();
  /** The end of the change log at the last scan, when the applied index was at least `#scannedAppliedIndex`. */
  #last = 0;
  #seen = -1;
  #isLooking = false;
  #looks = 0;
  #wasLed = true;
  #sweptAt = 0;
  #keptAt = Number.NEGATIVE_INFINITY;
  #sweeper: Timer | null = null;
  #pause: Timer | null = null;
  #pausedAt = 0;

  /** @param budget - The node-wide budget for watchers. */
  constructor(context: KvContext, group: RaftDriver<Pending>, serving: ReadServing, gauge: Gauge) {
    this.#context = context;
    this.#group = group;
    this.#serving = serving;
    this.#gauge = gauge;
  }

  /** True if this follower cannot apply entries because its disk is full or stalled, while its leader continues. */
  get isStuck(): boolean {
    const { health, role, leader } = this.#group.raft;
    return isUnhealthy(health) && role !== 'leader' && leader !== 0;
  }

  /**
   * Handles a watch request.
   *
   * @throws EraftError if the request is rejected.
   */
  take(request: ChangeRequest, pending: Pending): void {
    const refusal = stateRefusal(this.#context.host);
    if (refusal !== null) throw refusal;
    const bytes = request.first.length + request.end.length + request.nextUnsentKey.length;
    if (!this.#gauge.admits(bytes))
      throw new EraftError(
        'ERAFT_OVERLOADED',
        `too many watchers on this node (${this.#gauge.frames}). Retry later`,
      );
    pending.charge(this.#gauge, bytes);
    if (request.longPoll && request.nextUnsentKey.length === 0) this.#watchers.add(request, pending);
    else this.#serve(request, pending);
    this.#keep();
    this.#hurry();
    this.#look();
    this.#sweepLater();
  }

  /** Called in each turn of the replica. */
  onApplied(): void {
    if (this.#watchers.isEmpty) return;
    this.#hurry();
    this.#look();
  }

  failAll(error: (inDoubt: boolean) => EraftError): void {
    this.#sweeper?.cancel();
    this.#pause?.cancel();
    this.#fail(this.#watchers.all, error(false));
  }

  #serve(request: ChangeRequest, pending: Pending): void {
    const { host } = this.#context;
    const round = new Round(this.#group, host.bufferPool, 0);
    round.scans.push({ pending, body: frameBody(encodeChangeRequest(request)), onViewLost: null });
    this.#serving.add(round);
    host.requestTurn();
  }

  #keep(): void {
    const { clock, machine } = this.#context;
    if (clock.now() - this.#keptAt < KEEP_EVERY_MS) return;
    this.#keptAt = clock.now();
    const { id } = this.#group;
    const place = machine.keyRange(id);
    if (place === null || place.system) return;
    this.#context.ask(encodeSingleCommand(id, COMMAND.retainChanges, place.start.length > 0 ? place.start : SMALLEST_KEY), NOBODY);
  }

  /** Requests an apply of the committed entries. A cooldown keeps apply batches large under load. */
  #hurry(): void {
    if (this.#pause !== null || this.#group.applier.isIdle) return;
    const { clock, limits } = this.#context;
    const ms = Math.min(1 + (this.#last - this.#pausedAt) / BYTES_PER_MS, limits.applyIdleMs);
    this.#pausedAt = this.#last;
    this.#pause = clock.after(ms, () => {
      this.#pause = null;
      if (!this.#watchers.isEmpty) this.#hurry();
    });
    this.#group.applyNow();
    this.#group.schedule();
  }

  /** Reads the keys of one page of changes, for all watchers positioned within it. Only one scan runs at a time. */
  #look(): void {
    if (this.#isLooking || this.#group.isStopped) return;
    const { id: group, applier } = this.#group;
    const { applied } = applier;
    const position = this.#next(applied !== this.#seen);
    if (position === Number.POSITIVE_INFINITY) return;
    const { machine, host } = this.#context;
    this.#isLooking = true;
    this.#looks += 1;
    const tag = host.tags.register((status, bytes, start, end) => {
      const body = Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start);
      if (status === 0) this.#onPage(body, applied);
      else this.#fail(this.#watchers.at(position), new EraftError(errorCodeOf(status) ?? 'ERAFT_FAILED', `${body}`));
      this.#isLooking = false;
      this.#look();
    });
    const request = { ...ALL_KEYS, group, position, keysOnly: true, longPoll: false };
    machine.readChanges(group, tag, frameBody(encodeChangeRequest(request)));
  }

  /**
   * Returns the position to scan next, or Infinity if there is none. Scans alternate between the oldest and the newest
   * watchers, so that a watcher that is catching up does not delay the others.
   */
  #next(mayHaveGrown: boolean): number {
    const positions = [...this.#watchers.positions];
    const open = positions.filter((at) => at < this.#last || (mayHaveGrown && at === this.#last));
    if (open.length === 0) return mayHaveGrown ? lowest(positions) : Number.POSITIVE_INFINITY;
    const from = this.#looks % 2 === 0 ? 0 : open.reduce((a, b) => Math.max(a, b)) - NEAR_BYTES;
    return lowest(open.filter((at) => at >= from));
  }

  #onPage(body: Buffer, applied: number): void {
    const { endPosition } = this.#watchers.walk(body, ({ request, pending }, position) =>
      this.#serve({ ...request, position }, pending),
    );
    if (this.#seen < 0) this.#pausedAt = endPosition;
    this.#last = endPosition;
    this.#seen = applied;
    if (endPosition - this.#sweptAt >= SWEEP_BYTES) this.#sweep();
  }

  #sweepLater(): void {
    if (this.#watchers.isEmpty) return;
    this.#sweeper ??= this.#context.clock.after(SWEEP_MS, () => {
      this.#sweeper = null;
      this.#sendAway();
      this.#sweep();
      this.#sweepLater();
    });
  }

  /**
   * Redirects watchers to another node if this replica receives no changes, because it has no leader or its disk is
   * stalled. Otherwise they would wrongly conclude that nothing has changed.
   */
  #sendAway(): void {
    const { role, leader } = this.#group.raft;
    // A follower that receives from its leader but cannot respond gets no new entries either.
    const isLed = role === 'leader' || (leader !== 0 && this.#context.network.connected(nodeOf(leader)));
    const isSilent = this.isStuck || !(isLed || this.#wasLed);
    if (isSilent) for (const { pending } of this.#watchers.all) this.#context.notLeader(pending);
    this.#wasLed = isLed;
  }

  /**
   * Removes abandoned watchers. Sends an empty page with the current position to watchers that are near their deadline
   * or have advanced far.
   */
  #sweep(): void {
    const soon = this.#context.clock.now() + 2 * SWEEP_MS;
    this.#sweptAt = this.#last;
    for (const watcher of this.#watchers.all) {
      const { pending, request, party } = watcher;
      if (!pending.abandoned() && pending.deadline > soon && party.position - request.position < TELL_BYTES) continue;
      this.#watchers.delete(watcher);
      pending.reply(encodeNoChanges(party.position, pending.group, pending.request));
    }
  }

  #fail(watchers: readonly Watcher[], error: EraftError): void {
    for (const watcher of watchers) {
      this.#watchers.delete(watcher);
      this.#context.reject(watcher.pending, error);
    }
  }
}

function lowest(positions: readonly number[]): number {
  return positions.reduce((a, b) => Math.min(a, b), Number.POSITIVE_INFINITY);
}

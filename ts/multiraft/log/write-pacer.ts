import type { Clock, Timer } from '../../base/clock.js';
import { MiB } from '../../base/limits.js';
import type { Proposals } from './proposals.js';

/** The write rate at the smallest compaction backlog. */
const BYTES_PER_MS_MAX = (256 * MiB) / 1_000;
/** How often the rate halves as the backlog grows from 0 to 1, where it is 1 MiB per second. */
const HALVINGS = 8;
/** Unused time is credited up to this amount, so that coarse timers do not lower the rate. */
const BURST_MS = 50;
/** A group proposes one *step* at a time: the bytes that its rate allows in this time, so its queue drains evenly. */
const STEP_MS = 200;

function bytesPerMs(backlog: number): number {
  return BYTES_PER_MS_MAX / 2 ** (HALVINGS * backlog);
}

/**
 * Returns the backlog by which a leader paces its writes: its own, or the worst in the fastest quorum if that is
 * larger. A minority with slow disks falls behind instead of slowing the group down.
 *
 * @param voterBacklogs - Undefined for a voter that is not connected.
 */
export function groupBacklog(own: number, voterBacklogs: readonly (number | undefined)[]): number {
  const connected = voterBacklogs.filter((backlog) => backlog !== undefined).sort((a, b) => a - b);
  const lastOfQuorum = Math.floor(voterBacklogs.length / 2);
  return Math.max(own, connected[lastOfQuorum] ?? 0);
}

/**
 * Spaces writes evenly while RocksDB's compactions are behind. The rate falls continuously as the *backlog* (from 0 to
 * 1; see `StorageProgress.compactionBacklog`) grows, and so settles where compactions keep up. Without this, RocksDB
 * would alternate between full speed and stalls, during which linearizable reads wait too.
 *
 * All groups of a node share the rate. Those that have to wait receive *grants* in round-robin order.
 */
export class NodePacer {
  readonly clock: Clock;
  /** Bytes are *paid for* with the time that they take at the current rate. The next write may start at this time. */
  #readyAt = Number.NEGATIVE_INFINITY;
  /** For each waiting group, oldest first, the function that lets it propose. */
  readonly #waiting = new Set<() => void>();
  #timer: Timer | undefined;

  constructor(clock: Clock) {
    this.clock = clock;
  }

  allows(now: number): boolean {
    return now >= this.#readyAt;
  }

  delayMs(now: number): number {
    return Math.max(0, this.#readyAt - now);
  }

  /** Records a write, which delays the next one unless `backlog` is zero. */
  spend(bytes: number, backlog: number, now: number): void {
    this.#readyAt = backlog === 0 ? now : Math.max(this.#readyAt, now - BURST_MS) + bytes / bytesPerMs(backlog);
  }

  get waitingCount(): number {
    return this.#waiting.size;
  }

  /** Calls `grant` when the group is next and the rate allows a write. `grant` must call `spend`. */
  wait(grant: () => void): void {
    this.#waiting.add(grant);
    // A timer may fire slightly early, and so must not be set to zero repeatedly.
    this.#timer ??= this.clock.after(Math.max(1, Math.ceil(this.delayMs(this.clock.now()))), () =>
      this.#grantWaiting(),
    );
  }

  cancel(grant: () => void): void {
    if (!this.#waiting.delete(grant) || this.#waiting.size > 0) return;
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  #grantWaiting(): void {
    this.#timer = undefined;
    for (const grant of this.#waiting) {
      if (!this.allows(this.clock.now())) {
        this.wait(grant);
        return;
      }
      this.#waiting.delete(grant);
      grant();
    }
  }
}

/** Paces the commands of one leader. */
export class ProposalPacer {
  readonly #proposals: Proposals;
  readonly #node: NodePacer;
  /** Requests a turn of the event loop, in which `propose` is called again. */
  readonly #schedule: () => void;
  #backlog = 0;
  /** The bytes that are paid for and not yet proposed. Undefined unless this group has a grant. */
  #grantedBytes: number | undefined;
  /** What earlier grants have paid towards a record that is larger than one step. */
  #savedBytes = 0;

  constructor(proposals: Proposals, node: NodePacer, schedule: () => void) {
    this.#proposals = proposals;
    this.#node = node;
    this.#schedule = schedule;
  }

  /** Sets the result of `groupBacklog`. Zero ends the pacing at once. */
  setBacklog(backlog: number): void {
    this.#backlog = backlog;
    this.#proposals.stepBytes = backlog === 0 ? Number.POSITIVE_INFINITY : STEP_MS * this.#bytesPerMs;
  }

  /** This group's share of the node's rate. */
  get #bytesPerMs(): number {
    return bytesPerMs(this.#backlog) / Math.max(1, this.#node.waitingCount);
  }

  /** How long a command that is added now would wait. */
  get queueMs(): number {
    if (this.#backlog === 0) return 0;
    const unpaidBytes = Math.max(0, this.#proposals.bytes - this.#savedBytes);
    return this.#node.delayMs(this.#node.clock.now()) + unpaidBytes / this.#bytesPerMs;
  }

  /** Calls `drain` if the next commands may be proposed now, and waits for a grant for those that remain. */
  propose(drain: () => void): void {
    const proposals = this.#proposals;
    const node = this.#node;
    const grantedBytes = this.#grantedBytes;
    this.#grantedBytes = undefined;
    if (this.#backlog === 0) {
      drain();
      return;
    }
    const now = node.clock.now();
    if (grantedBytes !== undefined || (node.waitingCount === 0 && node.allows(now))) {
      const queuedBytes = proposals.bytes;
      drain();
      node.spend(queuedBytes - proposals.bytes - (grantedBytes ?? 0), this.#backlog, now);
    }
    if (!proposals.isEmpty) node.wait(this.#grant);
  }

  /**
   * Pays for one step in advance, so that a group which cannot propose now does not hold up the others. A large record
   * takes several grants, as in deficit round robin, so that it does not delay the small writes of other groups.
   */
  readonly #grant = (): void => {
    const proposals = this.#proposals;
    const node = this.#node;
    const bytes = Math.min(proposals.bytes, proposals.stepBytes);
    if (this.#backlog > 0) node.spend(bytes, this.#backlog, node.clock.now());
    this.#savedBytes += bytes;
    if (this.#savedBytes < proposals.firstRecordBytes) {
      node.wait(this.#grant);
      return;
    }
    this.#grantedBytes = this.#savedBytes;
    this.#savedBytes = 0;
    this.#schedule();
  };

  stop(): void {
    this.#node.cancel(this.#grant);
  }
}

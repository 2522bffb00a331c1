import type { Clock } from '../base/clock.js';

/**
 * A wait that ends in time adds 1 to the score, and any other subtracts `MISS_PENALTY`. Polling thus continues while
 * four out of five waits end in time.
 */
const TRUST_MAX = 16;
const MISS = 4;
/** Yielding normally takes a microsecond. If it takes this long, another thread has used the CPU. */
const DISPLACED_MS = 0.05;
/**
 * The threads that a turn has woken may need this CPU briefly. More preemptions than this mean that it has other work.
 */
const DISPLACEMENTS_MAX = 3;
/**
 * If yielding takes this long, a CPU-bound thread is running. Sleeping is then faster, because the OS favours waking
 * threads.
 */
const SLICE_MS = 1;
/**
 * The number of waits that skip polling after such a yield. It doubles each time, and decays while polling succeeds.
 */
const PAUSE_MIN = 8;
const PAUSE_MAX = 4_096;
const PAUSE_DECAY = 0.98;

export interface VigilOptions {
  readonly clock: Clock;
  /** The longest time to poll in one wait. */
  readonly longestMs: number;
  /** Yields the CPU to another runnable thread, if there is one. */
  readonly giveWay: () => void;
}

/**
 * Adaptive busy polling: keeps the event loop from sleeping between turns if the next turn is likely to come soon.
 *
 * Waking a thread on an idle CPU takes longer than a turn, especially in a virtual machine, and a single request pays
 * for several wake-ups in a row. So the event loop spins instead, still serving timers and sockets, and yields to any
 * thread that needs the CPU. If requests are rare, disks or peers are slow, or the CPUs are busy, it stops polling and
 * sleeps at once.
 *
 * Source: adaptive halt polling in Linux (KVM, cpuidle-haltpoll).
 */
export class Vigil {
  /** The total time that the event loop has spent only polling. */
  polledMs = 0;
  readonly #options: VigilOptions;
  /**
   * How reliably recent waits ended in time: one score for client requests, and one for responses of the disk or a
   * peer.
   */
  readonly #trust = { request: 0, answer: 0 };
  #awaited: 'request' | 'answer' | null = null;
  #since = 0;
  #lookedAt = 0;
  #displacementsLeft = 0;
  #isPolling = false;
  #pause = PAUSE_MIN;
  #pauseLeft = 0;

  constructor(options: VigilOptions) {
    this.#options = options;
  }

  /** Called when a turn has ended and no other is requested. */
  begin(awaited: 'request' | 'answer'): void {
    this.#awaited = awaited;
    this.#since = this.#options.clock.now();
    this.#lookedAt = this.#since;
    this.#pauseLeft = Math.max(0, this.#pauseLeft - 1);
    if (this.#pauseLeft > 0 || this.#trust[awaited] <= TRUST_MAX / 2) return;
    this.#pause = Math.max(PAUSE_MIN, this.#pause * PAUSE_DECAY);
    this.#displacementsLeft = DISPLACEMENTS_MAX;
    if (this.#isPolling) return;
    this.#isPolling = true;
    this.#options.clock.endOfTurn(this.#poll);
  }

  /**
   * Called when a turn is requested.
   * @param isTick - True if a tick caused the turn. That counts as a miss, so an idle node sleeps however often it
   *   ticks.
   */
  end(isTick = false): void {
    if (this.#awaited === null) return;
    const { clock, longestMs } = this.#options;
    const trust = this.#trust[this.#awaited];
    const isInTime = !isTick && clock.now() - this.#since < longestMs;
    this.#trust[this.#awaited] = isInTime ? Math.min(TRUST_MAX, trust + 1) : Math.max(0, trust - MISS);
    this.#awaited = null;
    this.#displacementsLeft = 0;
  }

  readonly #poll = (): void => {
    const { clock, longestMs, giveWay } = this.#options;
    const before = clock.now();
    this.#isPolling = this.#displacementsLeft > 0 && before - this.#since < longestMs;
    if (!this.#isPolling) return;
    giveWay();
    const after = clock.now();
    // The rest of a longer iteration was spent on real work.
    this.polledMs += Math.min(after - this.#lookedAt, DISPLACED_MS);
    this.#lookedAt = after;
    if (after - before > SLICE_MS) this.#beginPause();
    else if (after - before > DISPLACED_MS) this.#displacementsLeft--;
    clock.endOfTurn(this.#poll);
  };

  #beginPause(): void {
    this.#displacementsLeft = 0;
    this.#pause = Math.min(PAUSE_MAX, 2 * this.#pause);
    this.#pauseLeft = this.#pause;
  }
}

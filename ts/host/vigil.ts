import type { Clock } from '../base/clock.js';

/** Waits that ended in time add one, others take `MISS` away: the event loop polls while four in five do. */
const TRUST_MAX = 16;
const MISS = 4;
/** To give way takes a microsecond. If it took this long, another thread has had the processor. */
const DISPLACED_MS = 0.05;
/** Those to whom a turn has sent something may need this processor. If it is taken more often, it is wanted for other work. */
const DISPLACEMENTS_MAX = 3;
/** If giving way took this long, another thread computes without a pause. Then sleeping is quicker: the system prefers a thread that wakes up. */
const SLICE_MS = 1;
/** After that, so many waits are not polled for. The number doubles each time it happens, and decays while polling goes well. */
const PAUSE_MIN = 8;
const PAUSE_MAX = 4_096;
const PAUSE_DECAY = 0.98;

export interface VigilOptions {
  readonly clock: Clock;
  /** Of one wait. */
  readonly longestMs: number;
  /** Lets another thread have this processor, if one waits for it. */
  readonly giveWay: () => void;
}

/**
 * Keeps the event loop from sleeping between two turns, where the next one mostly comes soon.
 *
 * To wake a thread whose processor has gone to sleep takes longer than a turn, above all in a virtual machine, and a lone request waits
 * for several of these in a row. So the loop goes round, with timers and sockets served as ever, and gives way to any thread that wants
 * the processor. Where requests are rare, disks and peers are slow, or the processors are busy, it learns that polling does not pay, and sleeps at once.
 *
 * Source: the adaptive halt polling of Linux (KVM, cpuidle-haltpoll).
 */
export class Vigil {
  /** Time in which the event loop has gone round for nothing else. */
  polledMs = 0;
  readonly #options: VigilOptions;
  /** That the next request comes in time; that an answer of the disk or of a peer does. */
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

  /** A turn has ended, and no other is asked for. */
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

  /** A turn is asked for. @param isTick - nobody has waited for that one: a node that is left alone sleeps, however often it ticks */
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
    this.polledMs += Math.min(after - this.#lookedAt, DISPLACED_MS); // in the rest of a longer round, somebody has worked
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

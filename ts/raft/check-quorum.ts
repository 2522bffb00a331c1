// SAFETY: check-quorum tolerates process pauses on the leader, including repeated ones.
// Claim:   a leader steps down if a quorum does not respond, however often it pauses, but never merely because it
//          paused.
// Why:     messages that arrived during a pause are read before the next tick, so a tick without responses means that
//          the followers were silent. A pause restarts the window, because the responses to earlier messages may be
//          lost. Repeated pauses extend it to at most twice its length. By then the followers have been silent for that
//          many ticks, and the sockets were read before each of them.
// Assumes: each timer callback causes one tick, and missed ticks are not replayed (safety rule 8).
// Tested:  transcripts/paused-process.txt, often-paused-leader.txt; safety-rules.test.ts (rule 8).
/** Times the check-quorum window, within which a leader must receive responses from a quorum. */
export class CheckQuorumTimer {
  readonly #windowTicks: number;
  #elapsed = 0;
  #ticksSincePause = 0;

  constructor(windowTicks: number) {
    this.#windowTicks = windowTicks;
  }

  /** Returns true if this tick ends the window and starts the next one. */
  tick(afterPause: boolean): boolean {
    this.#elapsed += 1;
    this.#ticksSincePause = afterPause ? 0 : this.#ticksSincePause + 1;
    if (this.#ticksSincePause < this.#windowTicks && this.#elapsed < 2 * this.#windowTicks) return false;
    this.#elapsed = 0;
    this.#ticksSincePause = 0;
    return true;
  }
}

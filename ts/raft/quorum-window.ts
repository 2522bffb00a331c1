// SAFETY: check-quorum tolerates process pauses on the leader, including repeated ones.
// Claim:   a leader steps down if a quorum does not respond, however often it pauses, but never merely because it
//          paused.
// Why:     messages that arrived during a pause are read before the next tick, so a tick without responses means that
//          the followers were silent. A pause restarts the window, because the responses to earlier messages may be
//          lost. Repeated pauses extend it to at most twice its length. By then the followers have been silent for that
//          many ticks, and the sockets were read before each of them.
// Assumes: each timer callback causes one tick, and missed ticks are not replayed (safety rule 8).
// Tested:  transcripts/paused-process.txt, often-paused-leader.txt; rules.test.ts (rule 8).
/** Times the check-quorum window, within which a leader must receive responses from a quorum. */
export class QuorumWindow {
  readonly #ticks: number;
  #elapsed = 0;
  #sincePause = 0;

  constructor(ticks: number) {
    this.#ticks = ticks;
  }

  /** Returns true if this tick ends the window and starts the next one. */
  tick(afterPause: boolean): boolean {
    this.#elapsed += 1;
    this.#sincePause = afterPause ? 0 : this.#sincePause + 1;
    if (this.#sincePause < this.#ticks && this.#elapsed < 2 * this.#ticks) return false;
    this.#elapsed = 0;
    this.#sincePause = 0;
    return true;
  }
}

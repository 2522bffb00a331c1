// SAFETY: check-quorum tolerates even repeated pauses of the leader's process (garbage collection, a suspended VM).
// Claim:   a leader steps down if a quorum does not respond, however often it pauses, but never merely because it
//          paused.
// Why:     messages that arrived during a pause are read before the next tick, so a tick without responses means that
//          the followers were silent. A pause restarts the window, because the responses to earlier messages may be
//          lost. Repeated pauses extend the window to at most twice its length. If such an extended window ends without
//          responses, the followers were really silent, because the leader read its sockets before every tick.
// Assumes: each timer callback causes one tick, and missed ticks are not replayed (safety rule 8 in
//          docs/internals/safety-rules.md).
// Tested:  transcripts/paused-process.txt, often-paused-leader.txt; safety-rules.test.ts (rule 8).
/** Times the check-quorum window, within which a leader must receive responses from a quorum. */
export class CheckQuorumTimer {
  readonly #windowTicks: number;
  #elapsed = 0;
  #ticksSincePause = 0;

  constructor(windowTicks: number) {
    this.#windowTicks = windowTicks;
  }

  /**
   * Returns true if this tick ends the window and starts the next one.
   *
   * @param afterPause - True if the process was paused since the previous tick.
   */
  tick(afterPause: boolean): boolean {
    this.#elapsed += 1;
    this.#ticksSincePause = afterPause ? 0 : this.#ticksSincePause + 1;
    if (this.#ticksSincePause < this.#windowTicks && this.#elapsed < 2 * this.#windowTicks) return false;
    this.#elapsed = 0;
    this.#ticksSincePause = 0;
    return true;
  }
}

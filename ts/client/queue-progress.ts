// Records when a queue of calls advances, so that a call does not time out merely because many calls are ahead of it.
//
// SAFETY: every call still ends.
// Claim:   the timeout of a call restarts only a finite number of times, however many calls follow it.
// Why:     only a response to a call of the same or an earlier event-loop turn restarts it. Later calls that overtake
//          it, for example because its key is locked, do not.
// Tested:  test/unit/client/bulk.test.ts

/** The time of an event that has not happened. */
export const NEVER = Number.NEGATIVE_INFINITY;

/** The history omits a response that follows the last recorded one this closely. That can only shorten a timeout. */
const RESOLUTION_MS = 20;
/** The most responses in the history. The oldest response is dropped first. */
const HISTORY_MAX = 256;

export class QueueProgress {
  /** Ascending in both fields. */
  readonly #history: { readonly turn: number; readonly at: number }[] = [];

  /** Records a response to a call that was made in `turn`. */
  record(turn: number, now: number): void {
    const history = this.#history;
    const last = history.at(-1);
    if (last !== undefined && last.turn < turn && now - last.at < RESOLUTION_MS) return;
    // This response is newer than those to calls of the same or later turns, and also counts for them.
    while ((history.at(-1)?.turn ?? NEVER) >= turn) history.pop();
    if (history.push({ turn, at: now }) > HISTORY_MAX) history.shift();
  }

  /** Returns the time of the last response to a call of `turn` or an earlier turn. */
  advancedAt(turn: number): number {
    return this.#history.findLast((response) => response.turn <= turn)?.at ?? NEVER;
  }
}

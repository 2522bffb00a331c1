import type { Heartbeat, Message, ReplicaId } from '../../raft/messages.js';
import type { Tide } from '../tide.js';

/** The delay grows with the number of active groups: the more groups share the load, the rarer each one's appends. */
const PATIENCE_MS = 5;
const NOTHING: readonly Message[] = [];

interface Lane {
  /** The term and ReadIndex round of the last message sent to this follower. */
  term: number;
  round: number;
  waiting: Heartbeat | null;
}

/**
 * Delays heartbeats that carry only a new commit index, until another message to that follower carries it or a short
 * timer fires. Under load, each append carries the commit index of the previous one, which halves the number of
 * messages.
 *
 * SAFETY: a delayed heartbeat is equivalent to one that the network delivers late or drops.
 * Claim:   no heartbeat is delayed by more than `DELAY_PER_GROUP_MS` or one tick, whichever is longer.
 * Why:     the first heartbeat of a term or of a ReadIndex round is sent at once, as are all other messages. A follower
 *          needs the commit index only to apply entries, which it defers anyway, and an election timeout is at least
 *          ten ticks.
 * Assumes: every append and heartbeat carries the latest commit index, so a message that supersedes the delayed one
 *          loses no information.
 * Tested:  test/host/commit-news.test.ts
 */
export class CommitNews {
  readonly #tide: Tide;
  readonly #patienceMsMax: number;
  readonly #wake: () => void;
  readonly #lanes = new Map<ReplicaId, Lane>();
  #due = false;

  /** @param schedule - Called when `takeDue` has messages to return. */
  constructor(tide: Tide, tickMs: number, wake: () => void) {
    this.#tide = tide;
    this.#patienceMsMax = Math.max(PATIENCE_MS, tickMs);
    this.#wake = wake;
  }

  /** Returns the messages to send now, and keeps the heartbeats that can be delayed. */
  pass(messages: readonly Message[]): readonly Message[] {
    if (!messages.some((m) => m.type === 'heartbeat')) {
      for (const m of messages) this.#left(m);
      return messages;
    }
    return messages.filter((m) => {
      if (m.type === 'heartbeat' && this.#holds(m)) return false;
      this.#left(m);
      return true;
    });
  }

  /** Ends the delay, so that the kept heartbeats are sent in the next turn. */
  readonly hurry = (): void => {
    this.#due = true;
    this.#wake();
  };

  /** Removes and returns the heartbeats whose delay has ended. */
  takeDue(): readonly Message[] {
    if (!this.#due) return NOTHING;
    this.#due = false;
    const due: Message[] = [];
    for (const lane of this.#lanes.values()) {
      if (lane.waiting !== null) due.push(lane.waiting);
      lane.waiting = null;
    }
    return due;
  }

  stop(): void {
    this.#tide.leave(this.hurry);
  }

  #holds(m: Heartbeat): boolean {
    const lane = this.#lanes.get(m.to);
    if (lane === undefined || lane.term !== m.term || lane.round !== m.round) return false;
    lane.waiting = m;
    this.#tide.join(this.hurry, Math.min(PATIENCE_MS * Math.max(1, this.#tide.crowd), this.#patienceMsMax));
    return true;
  }

  #left(m: Message): void {
    if (m.type !== 'append' && m.type !== 'heartbeat') return;
    const lane = this.#lanes.get(m.to);
    if (lane === undefined) this.#lanes.set(m.to, { term: m.term, round: m.round, waiting: null });
    else {
      lane.term = m.term;
      lane.round = m.round;
      lane.waiting = null;
    }
  }
}

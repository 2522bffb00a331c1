// Makes the conflicting transactions of one client take turns. A key has a queue only from its first conflict until no
// transaction needs it any more. The queues only avoid wasted attempts: every commit still validates its reads.
//
// A transaction waits for all of its keys at once, holds none while it waits, and is ordered by the same ticket number
// in every queue. The waiter with the lowest ticket thus depends only on running transactions, so there is no deadlock.
// A holder that keeps conflicting with writes from elsewhere takes a new ticket, so that it does not starve the others.
import type { Clock } from '../../base/clock.js';
import { NEVER } from '../queue-progress.js';

/**
 * A client whose queue never empties would always commit before a distant client, and outdate its reads. A queue
 * therefore *pauses* from time to time, for about two attempts of a distant client. These are the ratios of the time
 * between two pauses to the length of a pause, with and without a recent write to the key from outside the queue.
 */
const PAUSE_RATIO = { withOtherWriter: 1, otherwise: 10 };
/** How long another writer of a key is assumed to be active after it was last noticed. */
const OTHER_WRITER_MS = 1_000;
/** How many attempts in a row a transaction makes with one ticket. */
const HOLDS_PER_TICKET = 4;

interface KeyQueue {
  holder: QueuePlace | undefined;
  /** Ordered by ticket. */
  readonly waiters: QueuePlace[];
  /** When a holder last finished, including its pause. */
  advancedAt: number;
  /** When the last pause ends, or the queue began. */
  usedSince: number;
  /** The revision of a holder's last commit. If the next holder reads a different revision, another writer exists. */
  revision: number | undefined;
  /** When a holder last noticed another writer. */
  otherWriterAt: number;
}

/** A commit, from which the queues of its keys derive their pauses. */
export interface HeldCommit {
  /** The keys that it read and wrote, with the revisions that it read. */
  readonly updatedKeys: ReadonlyMap<string, number | undefined>;
  readonly revision: number;
  /** How long another client needs for two attempts, as estimated from the attempt that has committed. */
  readonly pauseMs: number;
}

/** One transaction's place in the queues of its keys. */
export class QueuePlace {
  ticket: number;
  /** How often it has held its keys. */
  holdCount = 0;
  /** The keys, by `keyText`, for which the transaction has ever queued. */
  readonly keys = new Set<string>();
  state: { readonly kind: 'outside' | 'holding' } | { readonly kind: 'waiting'; readonly wake: () => void } = {
    kind: 'outside',
  };

  constructor(ticket: number) {
    this.ticket = ticket;
  }
}

export class KeyQueues {
  readonly #queues = new Map<string, KeyQueue>();
  readonly #clock: Clock;
  #lastTicket = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isEmpty(): boolean {
    return this.#queues.size === 0;
  }

  /** A transaction takes its first ticket when it starts, so that older ones go first. */
  nextTicket(): number {
    return ++this.#lastTicket;
  }

  /** Returns true if committing writes to these keys would overtake another transaction. */
  wouldOvertake(place: QueuePlace | undefined, keys: Iterable<string>): boolean {
    for (const key of keys) {
      const queue = this.#queues.get(key);
      if (queue !== undefined && (place === undefined || queue.holder !== place)) return true;
    }
    return false;
  }

  /** Resolves once `place` holds its earlier keys and `keys`. If it is released before, this never resolves. */
  acquire(place: QueuePlace, keys: readonly string[]): Promise<void> {
    const now = this.#clock.now();
    if (place.holdCount > 0 && place.holdCount % HOLDS_PER_TICKET === 0) place.ticket = this.nextTicket();
    for (const key of keys) place.keys.add(key);
    for (const key of place.keys) {
      const queue = this.#queues.get(key) ?? newQueue(now);
      this.#queues.set(key, queue);
      if (queue.holder === place) queue.holder = undefined;
      queue.waiters.splice(queue.waiters.findLastIndex(({ ticket }) => ticket < place.ticket) + 1, 0, place);
    }
    return new Promise((wake) => {
      place.state = { kind: 'waiting', wake };
      this.#advance(place.keys);
    });
  }

  /** Returns when a holder of one of the keys last finished. */
  advancedAt({ keys }: QueuePlace): number {
    return Math.max(...Array.from(keys, (key) => this.#queues.get(key)?.advancedAt ?? NEVER));
  }

  /** Leaves all queues. */
  release(place: QueuePlace): void {
    if (place.state.kind === 'outside') return;
    place.state = { kind: 'outside' };
    for (const queue of this.#queuesOf(place)) {
      if (queue.holder === place) queue.holder = undefined;
      else queue.waiters.splice(queue.waiters.indexOf(place), 1);
    }
    this.#advance(place.keys);
  }

  /** Like `release`, but counts as progress of the queues. After a commit, the place may keep its keys for a pause. */
  finish(place: QueuePlace, commit?: HeldCommit): void {
    if (place.state.kind !== 'holding') return;
    const now = this.#clock.now();
    for (const queue of this.#queuesOf(place)) queue.advancedAt = now;
    if (commit === undefined || !this.#recordCommit(commit, now)) this.release(place);
    else {
      for (const queue of this.#queuesOf(place)) queue.usedSince = queue.advancedAt = now + commit.pauseMs;
      this.#clock.after(Math.ceil(commit.pauseMs), () => this.release(place));
    }
  }

  /** Returns true if a pause is due. */
  #recordCommit({ updatedKeys, revision, pauseMs }: HeldCommit, now: number): boolean {
    let isPauseDue = false;
    for (const [key, readRevision] of updatedKeys) {
      const queue = this.#queues.get(key);
      if (queue === undefined) continue;
      if (queue.revision !== undefined && queue.revision !== readRevision) queue.otherWriterAt = now;
      queue.revision = revision;
      const ratio = PAUSE_RATIO[now - queue.otherWriterAt < OTHER_WRITER_MS ? 'withOtherWriter' : 'otherwise'];
      isPauseDue ||= queue.waiters.length > 0 && now - queue.usedSince > ratio * pauseMs;
    }
    return isPauseDue;
  }

  /** Lets the first waiter of each of these keys run, if it is first for all of its keys. */
  #advance(keys: Iterable<string>): void {
    const candidates = new Set<QueuePlace>();
    for (const key of keys) {
      const queue = this.#queues.get(key);
      if (queue?.waiters[0] !== undefined) candidates.add(queue.waiters[0]);
      else if (queue?.holder === undefined) this.#queues.delete(key);
    }
    for (const next of candidates) {
      const queues = this.#queuesOf(next);
      if (queues.some(({ holder, waiters }) => holder !== undefined || waiters[0] !== next)) continue;
      for (const queue of queues) queue.holder = queue.waiters.shift();
      if (next.state.kind === 'waiting') next.state.wake();
      next.state = { kind: 'holding' };
      next.holdCount++;
    }
  }

  #queuesOf({ keys }: QueuePlace): KeyQueue[] {
    return Array.from(keys).flatMap((key) => this.#queues.get(key) ?? []);
  }
}

function newQueue(now: number): KeyQueue {
  return {
    holder: undefined,
    waiters: [],
    advancedAt: NEVER,
    usedSince: now,
    revision: undefined,
    otherWriterAt: NEVER,
  };
}

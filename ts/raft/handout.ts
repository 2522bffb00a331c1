import type { Ballot } from './ballot.js';
import type { Followership } from './followership.js';
import { invariant } from './invariant.js';
import { type Leadership, NOBODY } from './leadership.js';
import type { Entry, Health } from './messages.js';
import type { Outbox } from './outbox.js';
import type { RaftLog } from './raft-log.js';
import type { ReadOnly } from './read-only.js';
import type { Ready } from './ready.js';

/** The components of the Raft core whose pending output goes into a Ready. */
interface Parts {
  readonly log: RaftLog;
  readonly ballot: Ballot;
  readonly followership: Followership;
  readonly reads: ReadOnly;
  readonly outbox: Outbox;
}

/** Collects the pending output of the Raft core into a Ready. Each item is emitted exactly once. */
export class Handout {
  readonly #parts: Parts;
  #apply: number; // The highest index that was emitted to be applied.
  /** The no-op entry that was appended on winning an election, until it is emitted. */
  blank: Entry | null = null;

  constructor(parts: Parts, applied: number) {
    this.#parts = parts;
    this.#apply = applied;
  }

  /** Called after a snapshot has advanced the state machine to `index`. */
  applied(index: number): void {
    this.#apply = index;
  }

  /**
   * Returns whether there may be pending output. This check is cheap. `leaderState` is null unless this replica leads.
   */
  isDue(leadership: Leadership | null): boolean {
    const { log, ballot, followership, reads, outbox } = this.#parts;
    return (
      !outbox.empty ||
      ballot.changed ||
      log.handed < log.last ||
      this.#apply < this.#applicable() ||
      reads.concluded ||
      followership.installIsDue(ballot.durable) ||
      (leadership?.news ?? followership.owes)
    );
  }

  take(leadership: Leadership | null, fitness: Health): Ready {
    const { log, ballot, followership, reads, outbox } = this.#parts;
    this.#tellOthers(leadership, fitness);
    const append = log.handOut();
    const hardState = ballot.take(append.length > 0, log.applicable);
    const messages = outbox.take(ballot.durable);
    this.#apply = this.#applicable();
    return {
      hardState,
      append,
      blank: this.#takeBlank(),
      persist: hardState === null && append.length === 0 ? null : ballot.persist(log),
      sendNow: messages.now,
      sendWhenDurable: messages.whenDurable,
      applyUpTo: this.#apply,
      reads: reads.takeAnswered(),
      readsLost: reads.takeLost(),
      needSnapshot: leadership?.takeLacking() ?? NOBODY,
      install: followership.takeInstall(ballot.durable),
    };
  }

  /** Returns the highest index that may be applied. It does not advance while a snapshot is being installed. */
  #applicable(): number {
    const { log, followership } = this.#parts;
    return followership.installing ? this.#apply : log.applicable;
  }

  #tellOthers(leadership: Leadership | null, fitness: Health): void {
    const { ballot, followership, outbox } = this.#parts;
    if (leadership !== null) {
      invariant(ballot.durable, 'a leader must not send before its term is durable: term', ballot.term);
      leadership.tell((m) => outbox.post(m));
      return;
    }
    const reply = followership.takeReply(fitness);
    if (reply !== null) outbox.promise(reply);
  }

  #takeBlank(): Entry | null {
    const { blank } = this;
    this.blank = null;
    return blank !== null && this.#parts.log.holds(blank.index, blank.term) ? blank : null;
  }
}

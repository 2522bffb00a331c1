import type { Ballot } from './ballot.js';
import type { Followership } from './followership.js';
import { invariant } from './invariant.js';
import { type Leadership, NOBODY } from './leadership.js';
import type { Entry, Health } from './messages.js';
import type { Outbox } from './outbox.js';
import type { RaftLog } from './raft-log.js';
import type { ReadOnly } from './read-only.js';
import type { Ready } from './ready.js';

/** Where a replica notes what it has decided. */
interface Parts {
  readonly log: RaftLog;
  readonly ballot: Ballot;
  readonly followership: Followership;
  readonly reads: ReadOnly;
  readonly outbox: Outbox;
}

/** What a replica has decided, and nobody outside was told yet: gathered into one Ready, and handed out once. */
export class Handout {
  readonly #parts: Parts;
  #apply: number; // up to here, entries were handed out to be applied
  /** Appended on election, not yet handed out. */
  blank: Entry | null = null;

  constructor(parts: Parts, applied: number) {
    this.#parts = parts;
    this.#apply = applied;
  }

  /** A snapshot has brought the state machine to `index`. */
  applied(index: number): void {
    this.#apply = index;
  }

  /** Is there anything? Cheap. @param leadership - null: this replica does not lead */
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

  /** Up to where entries may be applied. */
  #applicable(): number {
    const { log, followership } = this.#parts;
    return followership.installing ? this.#apply : log.applicable;
  }

  #tellOthers(leadership: Leadership | null, fitness: Health): void {
    const { ballot, followership, outbox } = this.#parts;
    if (leadership !== null) {
      invariant(ballot.durable, 'a leader speaks only of a durable term', ballot.term);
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

import type { FollowerState } from './follower.js';
import type { HardStateTracker } from './hard-state.js';
import { invariant } from './invariant.js';
import type { LeaderState } from './leader.js';
import type { Entry, Health, Message } from './messages.js';
import type { RaftLog } from './raft-log.js';
import type { ReadIndexQueue } from './read-only.js';
import type { Ready } from './ready.js';

/** The components of the Raft core whose pending output goes into a Ready. */
interface ReadyBuilderDeps {
  readonly log: RaftLog;
  readonly hardStateTracker: HardStateTracker;
  readonly followerState: FollowerState;
  readonly reads: ReadIndexQueue;
  readonly outbox: Outbox;
}

/** Collects the pending output of the Raft core into a Ready. Each item is emitted exactly once. */
export class ReadyBuilder {
  readonly #deps: ReadyBuilderDeps;
  #applyUpTo: number; // The highest `Ready.applyUpTo` so far.
  /** The no-op entry that was appended on winning an election, until a Ready takes it. */
  noopEntry: Entry | null = null;

  constructor(deps: ReadyBuilderDeps, appliedIndex: number) {
    this.#deps = deps;
    this.#applyUpTo = appliedIndex;
  }

  /** Called after a snapshot has advanced the state machine to `index`. */
  onSnapshotInstalled(index: number): void {
    this.#applyUpTo = index;
  }

  /**
   * Returns whether there may be pending output. This check is cheap. `leaderState` is null unless this replica leads.
   */
  hasReady(leaderState: LeaderState | null): boolean {
    const { log, hardStateTracker, followerState, reads, outbox } = this.#deps;
    return (
      !outbox.isEmpty ||
      hardStateTracker.hasUnemittedChange ||
      log.emitted < log.last ||
      this.#applyUpTo < this.#applicableIndex() ||
      reads.hasResults ||
      followerState.hasPendingInstall(hardStateTracker.durable) ||
      (leaderState?.mayHaveMessages ?? followerState.hasPendingReply)
    );
  }

  build(leaderState: LeaderState | null, health: Health): Ready {
    const { log, hardStateTracker, followerState, reads, outbox } = this.#deps;
    this.#queueMessages(leaderState, health);
    const append = log.takeUnemitted();
    const hardState = hardStateTracker.takeHardState(append.length > 0, log.applicable);
    const messages = outbox.take(hardStateTracker.durable);
    this.#applyUpTo = this.#applicableIndex();
    return {
      hardState,
      append,
      noopEntry: this.#takeNoopEntry(),
      persist: hardState === null && append.length === 0 ? null : hardStateTracker.persistMarker(log),
      sendNow: messages.now,
      sendWhenDurable: messages.whenDurable,
      applyUpTo: this.#applyUpTo,
      reads: reads.takeConfirmed(),
      readsLost: reads.takeLost(),
      needSnapshot: leaderState?.takeSnapshotRequests() ?? EMPTY,
      install: followerState.takeInstall(hardStateTracker.durable),
    };
  }

  /** Returns the highest index that may be applied. It does not advance while a snapshot is being installed. */
  #applicableIndex(): number {
    const { log, followerState } = this.#deps;
    return followerState.installing ? this.#applyUpTo : log.applicable;
  }

  #queueMessages(leaderState: LeaderState | null, health: Health): void {
    const { hardStateTracker, followerState, outbox } = this.#deps;
    if (leaderState !== null) {
      invariant(
        hardStateTracker.durable,
        'a leader must not send before its term is durable: term',
        hardStateTracker.term,
      );
      leaderState.sendMessages((m) => outbox.sendNow(m));
      return;
    }
    const reply = followerState.takeReply(health);
    if (reply !== null) outbox.sendWhenDurable(reply);
  }

  #takeNoopEntry(): Entry | null {
    const { noopEntry } = this;
    this.noopEntry = null;
    return noopEntry !== null && this.#deps.log.matchesTerm(noopEntry.index, noopEntry.term) ? noopEntry : null;
  }
}

const EMPTY: readonly never[] = Object.freeze([]);
/** The maximum number of held messages. Further ones are dropped, so that repeated requests cannot exhaust memory. */
const HELD_MESSAGES_MAX = 1_024;

/**
 * The messages that are queued for the next Ready.
 *
 * A message that depends on the term or vote is held until the hard state is durable. If the term changes before a
 * Ready takes the message, it is dropped, which is safe because the network may drop messages too.
 */
export class Outbox {
  #immediate: Message[] = [];
  #held: Message[] = [];

  get isEmpty(): boolean {
    return this.#immediate.length === 0 && this.#held.length === 0;
  }

  /** Queues a message that remains valid even if the pending hard state is lost in a crash. */
  sendNow(m: Message): void {
    this.#immediate.push(m);
  }

  /** Queues a message that must not be sent before the current term and vote are durable. */
  sendWhenDurable(m: Message): void {
    if (this.#held.length < HELD_MESSAGES_MAX) this.#held.push(m);
  }

  dropHeld(): void {
    if (this.#held.length > 0) this.#held = [];
  }

  /** Removes all messages, and splits them into those that can be sent now and those that must wait for the disk. */
  take(hardStateDurable: boolean): { now: readonly Message[]; whenDurable: readonly Message[] } {
    if (hardStateDurable) for (const m of this.#held) this.#immediate.push(m);
    const now = this.#immediate.length === 0 ? EMPTY : this.#immediate;
    const whenDurable = hardStateDurable || this.#held.length === 0 ? EMPTY : this.#held;
    if (this.#immediate.length > 0) this.#immediate = [];
    if (this.#held.length > 0) this.#held = [];
    return { now, whenDurable };
  }
}

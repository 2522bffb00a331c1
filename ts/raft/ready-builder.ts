import type { FollowerState } from './follower.js';
import type { HardStateTracker } from './hard-state.js';
import { invariant } from './invariant.js';
import { EMPTY, type LeaderState } from './leader.js';
import type { Entry, Health } from './messages.js';
import type { Outbox } from './outbox.js';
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

import type { RaftNode } from '../../raft/raft-node.js';
import type { CoalescingTimer } from '../coalescing-timer.js';

/**
 * The announcement is delayed by this value times the number of active groups, and by at most one tick. The delay grows
 * because each group appends less often when more groups share the load.
 */
const DELAY_PER_GROUP_MS = 5;

type Announcer = Pick<RaftNode, 'commit' | 'hasUnannouncedCommit' | 'announceCommit' | 'hasReady'>;

/**
 * Delays the announcement of a leader's new commit index. Under load, each append carries the commit index of the
 * previous one, which halves the number of messages. A follower needs it only to apply entries, which it defers anyway.
 */
export class CommitPiggyback {
  readonly #raft: Announcer;
  readonly #timer: CoalescingTimer;
  readonly #delayMsMax: number;
  readonly #scheduleReplica: () => void;
  #commit = 0;
  #committedAt = 0;

  /** @param timer - Shared by all groups of the node, so that their announcements are sent together. */
  constructor(raft: Announcer, timer: CoalescingTimer, tickMs: number, scheduleReplica: () => void) {
    this.#raft = raft;
    this.#timer = timer;
    this.#delayMsMax = Math.max(DELAY_PER_GROUP_MS, tickMs);
    this.#scheduleReplica = scheduleReplica;
  }

  /** Called for each `Ready`. Starts the delay if the commit index has advanced. */
  onReady(): void {
    if (!this.#raft.hasUnannouncedCommit) return;
    const { commit } = this.#raft;
    if (commit !== this.#commit) this.#committedAt = this.#timer.now();
    this.#commit = commit;
    // `lastBatchSize`, the number of groups for which the timer last fired, estimates the number of active groups.
    const delayMs = DELAY_PER_GROUP_MS * Math.max(1, this.#timer.lastBatchSize);
    this.#timer.schedule(this.#announce, Math.min(delayMs, this.#delayMsMax));
  }

  stop(): void {
    this.#timer.cancel(this.#announce);
  }

  readonly #announce = (): void => {
    // The timer may have been started for an earlier commit. A caller that writes in a loop would then often cause an
    // announcement just before its next append. With several groups, sharing the frames saves more than waiting.
    const remainingMs = Math.floor(this.#committedAt + DELAY_PER_GROUP_MS - this.#timer.now());
    if (remainingMs > 0 && this.#timer.lastBatchSize === 1) {
      this.#timer.schedule(this.#announce, remainingMs);
      return;
    }
    this.#raft.announceCommit();
    if (this.#raft.hasReady()) this.#scheduleReplica();
  };
}

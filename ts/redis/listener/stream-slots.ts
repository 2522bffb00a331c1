// Limits the replies that a listener streams at once. Each holds a read snapshot until its client has read it.
import { type Holder, Pool } from '../../base/pool.js';
import type { PausableConnection } from './script-queue.js';

/** Divided among the threads, down to the minimum below. It leaves most of the default `readSnapshotsMax` to scans. */
const STREAMS_MAX = 24;
const STREAMS_PER_THREAD_MIN = 2;
/** Administrators count as one user, because the pool would otherwise let them take every slot. */
const ADMINISTRATORS: Holder = { fairShare: {} };

export class StreamSlots {
  readonly #pool: Pool;
  /** In order of arrival. Each function takes a slot if its user may have another. */
  readonly #waiting = new Set<() => void>();

  constructor(threadCount = 1) {
    this.#pool = new Pool(Math.max(STREAMS_PER_THREAD_MIN, Math.floor(STREAMS_MAX / threadCount)));
  }

  /** Resolves with the function that frees the slot. If the connection closes first, it resolves without a slot. */
  acquire(user: Holder | undefined, connection: PausableConnection): Promise<() => void> {
    const holder = user?.fairShare ? user : ADMINISTRATORS;
    return new Promise((resolve) => {
      const giveUp = (): void => {
        this.#waiting.delete(tryTake);
        resolve(() => undefined);
      };
      // The connection starts no other command until the slot is freed. It calls `giveUp` if it closes before that.
      const resume = connection.pause(giveUp);
      const tryTake = (): void => {
        if (!this.#pool.tryTake(1, holder)) return;
        this.#waiting.delete(tryTake);
        resolve(() => {
          this.#release(holder);
          resume();
        });
      };
      this.#waiting.add(tryTake);
      if (connection.isClosed) giveUp();
      else tryTake();
    });
  }

  #release(holder: Holder): void {
    this.#pool.adjust(-1, holder);
    for (const tryTake of this.#waiting) tryTake();
  }
}

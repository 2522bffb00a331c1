// What a node does once a peer has shown that its data directory is an older copy (incarnations.ts and
// durable-position.ts): it stops for good, and the operator replaces it.

import type { Clock, Timer } from '../../base/clock.js';
import type { Logger } from '../../base/logger.js';
import type { IncarnationStore } from '../../storage/index.js';

const RETRY_MS = 1_000;

interface RollbackRecorderOptions {
  readonly storage: { readonly incarnations: Pick<IncarnationStore, 'recordRollback'> };
  readonly clock: Clock;
  readonly logger: Logger;
}

// SAFETY: a node that was rolled back may have forgotten votes and acknowledged entries.
// Claim:   once it has detected the rollback, it never votes or acknowledges again.
// Why:     all its replicas stop before it handles another message (`MultiRaft.stopAfterRollback`). It reports its
//          failure, upon which a service manager may restart it, only when the reason is durable. Every later start is
//          then refused, even if the peer that knew of the rollback is down.
// Assumes: the process is not killed before its disk accepts that write. If it is, the node runs again until it
//          reaches a peer that knows of the rollback.
// Tested:  test/unit/kv/log-loss.test.ts, and the simulator's rollback faults
/** Makes a detected rollback durable, and retries until it is. */
export class RollbackRecorder {
  readonly #options: RollbackRecorderOptions;
  #timer: Timer | undefined;
  #hasLoggedFailure = false;
  #isStopped = false;

  constructor(options: RollbackRecorderOptions) {
    this.#options = options;
  }

  /** `onDurable` runs in a turn of its own, so the caller that has just opened the node can listen for its failure. */
  record(reason: string, onDurable: () => void): void {
    const { storage, logger } = this.#options;
    storage.incarnations.recordRollback(reason).then(
      () => this.#after(0, onDurable),
      (error: unknown) => {
        if (!this.#hasLoggedFailure)
          logger.error('cannot record the rollback; retrying every second. Do not restart this node', { error });
        this.#hasLoggedFailure = true;
        this.#after(RETRY_MS, () => this.record(reason, onDurable));
      },
    );
  }

  #after(ms: number, callback: () => void): void {
    if (!this.#isStopped) this.#timer = this.#options.clock.after(ms, callback);
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }
}

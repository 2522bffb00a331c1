import type { ReplicaHandle } from '../multiraft/replica-handle.js';
import type { NodeDeps } from './node-deps.js';

/**
 * The number of keys per batch of deletions doubles between these limits while batches are full. Other writes wait
 * while a batch is executed, so the upper limit is low.
 */
const BATCH_KEYS_MIN = 128;
const BATCH_KEYS_MAX = 512;
/** While clients are active, a full batch is followed by a pause of this multiple of the time that it took. */
const PAUSE_FACTOR = 3;
const PAUSE_MS_MAX = 100;

/**
 * Chooses the batch sizes and pauses of an expiry pass (expiry.ts). The keys that it deletes are already invisible,
 * so a long pass yields to clients: it uses small batches, with pauses. It still deletes as many keys as clients write
 * meanwhile, so that expired keys cannot accumulate.
 */
export class ExpiryPacer {
  readonly #deps: NodeDeps<'clock' | 'counters'>;
  readonly #replica: Pick<ReplicaHandle, 'lastRevision'>;
  #batchKeys = BATCH_KEYS_MIN;
  /** The time at which the search for the current batch began. */
  #batchStartedAt = 0;
  /** The counts of the node's requests and of this shard's commands after the previous batch. */
  #lastCounts = { requests: 0, commands: 0 };
  /** By how many commands the clients' writes are ahead of this pass's deletions. */
  #commandsAhead = 0;

  constructor(deps: NodeDeps<'clock' | 'counters'>, replica: Pick<ReplicaHandle, 'lastRevision'>) {
    this.#deps = deps;
    this.#replica = replica;
  }

  /** The most keys that the next batch may delete. A batch with this many is *full*. */
  get batchKeys(): number {
    return this.#batchKeys;
  }

  onPassStarted(): void {
    this.#batchKeys = BATCH_KEYS_MIN;
    this.#commandsAhead = 0;
    this.#lastCounts = this.#counts();
  }

  onBatchStarted(): void {
    this.#batchStartedAt = this.#deps.clock.now();
  }

  /** Returns the pause before the next batch in milliseconds, or undefined if the pass continues at once. */
  onFullBatchDeleted(keyCount: number): number | undefined {
    const previous = this.#lastCounts;
    const counts = this.#counts();
    this.#lastCounts = counts;
    // The counts include the batch itself.
    const clientCommands = counts.commands - previous.commands - keyCount;
    this.#commandsAhead = Math.max(0, this.#commandsAhead + clientCommands - keyCount);
    const shouldYield = counts.requests - previous.requests > 1 && this.#commandsAhead === 0;
    this.#batchKeys = shouldYield ? BATCH_KEYS_MIN : Math.min(2 * this.#batchKeys, BATCH_KEYS_MAX);
    const pauseMs = Math.min(PAUSE_FACTOR * (this.#deps.clock.now() - this.#batchStartedAt), PAUSE_MS_MAX);
    return shouldYield ? Math.ceil(pauseMs) : undefined;
  }

  #counts(): { requests: number; commands: number } {
    const { reads, scans, proposedBatches } = this.#deps.counters;
    return { requests: reads + scans + proposedBatches, commands: this.#replica.lastRevision };
  }
}

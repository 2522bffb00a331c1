import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { META_GROUP } from '../../proto/frame.js';
import type { LogStore } from '../../storage/index.js';
import type { Membership } from './membership.js';

/** The delay before a write that failed on a full disk is retried. */
const RETRY_MS = 1_000;

export interface MembershipPersistenceOptions {
  readonly log: LogStore;
  readonly clock: Clock;
  readonly membership: Membership;
}

/**
 * Persists the cluster's membership.
 *
 * `tryWrite` runs small durable writes that are not part of the membership. It limits how often they are retried on a
 * full disk.
 */
export class MembershipPersistence {
  readonly #options: MembershipPersistenceOptions;
  /** Encoded configurations that are not durable yet, each with the sequence number of its WAL write. */
  #pendingSaves: { walSeq: number; bytes: Uint8Array }[] = [];
  /** The earliest time for the next `tryWrite`, or negative infinity if no write has failed. */
  #retryAt = Number.NEGATIVE_INFINITY;

  constructor(options: MembershipPersistenceOptions) {
    this.#options = options;
  }

  /** True if a write failed on a full disk and has not succeeded since. */
  get isRetryPending(): boolean {
    return this.#retryAt !== Number.NEGATIVE_INFINITY;
  }

  get isSaving(): boolean {
    return this.#pendingSaves.length > 0;
  }

  /** Submits the current configuration to the WAL. */
  saveMembers(): void {
    const { log, membership } = this.#options;
    const bytes = membership.encode();
    this.#pendingSaves.push({ walSeq: log.saveConf(META_GROUP, membership.index, bytes), bytes });
  }

  /**
   * Called when the WAL is durable up to `walSeq`. Returns true if a member's directory id has just become durable. The
   * caller must then tell its peers, because that member may be waiting to hear that its id is stored.
   */
  onDurable(walSeq: number): boolean {
    let hasNewDirectoryId = false;
    while ((this.#pendingSaves[0]?.walSeq ?? Number.POSITIVE_INFINITY) <= walSeq) {
      const completed = this.#pendingSaves.shift();
      if (completed !== undefined && this.#options.membership.onSaved(completed.bytes)) hasNewDirectoryId = true;
    }
    return hasNewDirectoryId;
  }

  /**
   * Runs a synchronous durable write. Returns false if the disk is full, or was full less than `RETRY_MS` ago. The
   * caller must then try again later.
   *
   * @throws EraftError if the write fails for another reason, or if the disk of a single-node cluster is full.
   */
  tryWrite(durableWrite: () => void): boolean {
    const { clock, membership } = this.#options;
    if (clock.now() < this.#retryAt) return false;
    try {
      durableWrite();
      this.#retryAt = Number.NEGATIVE_INFINITY;
      return true;
    } catch (error) {
      if (!EraftError.is(error) || error.code !== 'ERAFT_DISK_FULL' || membership.ids.length === 1) throw error;
      this.#retryAt = clock.now() + RETRY_MS;
      return false;
    }
  }
}

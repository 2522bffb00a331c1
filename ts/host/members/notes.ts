import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import type { Storage } from '../../storage/index.js';
import type { Membership } from './membership.js';

/** The delay before a write that failed on a full disk is retried. */
const AGAIN_MS = 1_000;

export interface NotesOptions {
  readonly group: number;
  readonly storage: Storage;
  readonly clock: Clock;
  readonly membership: Membership;
}

/** Persists the meta group's configuration, and this node's admission and repair marks. */
export class Notes {
  readonly #o: NotesOptions;
  #saving: { ticket: number; bytes: Uint8Array }[] = [];
  #againAt = Number.NEGATIVE_INFINITY;

  constructor(options: NotesOptions) {
    this.#o = options;
  }

  /** True if a write failed on a full disk and has not succeeded since. */
  get isOwed(): boolean {
    return this.#againAt !== Number.NEGATIVE_INFINITY;
  }

  /** Submits the current configuration to the WAL. */
  saveMembers(): void {
    const { storage, membership, group } = this.#o;
    const bytes = membership.encode();
    this.#saving.push({ ticket: storage.log.saveConf(group, membership.index, bytes), bytes });
  }

  /** Called when the WAL is durable up to `walSeq`. Returns true if a durable uid has changed and must be announced. */
  saved(ticket: number): boolean {
    let isNews = false;
    while ((this.#saving[0]?.ticket ?? Number.POSITIVE_INFINITY) <= ticket) {
      const saved = this.#saving.shift();
      if (saved !== undefined && this.#o.membership.saved(saved.bytes)) isNews = true;
    }
    return isNews;
  }

  /**
   * Runs a synchronous durable write. Returns false if the disk is full, in which case the caller must try again later.
   *
   * @throws EraftError if the write fails for another reason, or if the disk of a single-node cluster is full.
   */
  write(write: () => void): boolean {
    const { clock, membership } = this.#o;
    if (clock.now() < this.#againAt) return false;
    try {
      write();
      this.#againAt = Number.NEGATIVE_INFINITY;
      return true;
    } catch (error) {
      if (!EraftError.is(error) || error.code !== 'ERAFT_DISK_FULL' || membership.ids.length === 1) throw error;
      this.#againAt = clock.now() + AGAIN_MS;
      return false;
    }
  }
}

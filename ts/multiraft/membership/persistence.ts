import { META_GROUP } from '../../proto/frame.js';
import type { LogStore } from '../../storage/index.js';
import type { Membership } from './membership.js';

/** Saves the cluster's membership in the WAL, and tells `Membership` when a saved configuration is durable. */
export class MembershipPersistence {
  readonly #log: Pick<LogStore, 'saveConf'>;
  readonly #membership: Membership;
  /** Encoded configurations that are not durable yet, each with the sequence number of its WAL write. */
  readonly #pendingSaves: { walSeq: number; bytes: Uint8Array }[] = [];

  constructor(log: Pick<LogStore, 'saveConf'>, membership: Membership) {
    this.#log = log;
    this.#membership = membership;
  }

  get isSaving(): boolean {
    return this.#pendingSaves.length > 0;
  }

  /** Submits the current configuration to the WAL. */
  saveMembers(): void {
    const bytes = this.#membership.encode();
    this.#pendingSaves.push({ walSeq: this.#log.saveConf(META_GROUP, this.#membership.confIndex, bytes), bytes });
  }

  /**
   * Called when the WAL is durable up to `walSeq`. Returns true if a member's directory id has just become durable. The
   * caller must then tell its peers, because that member may be waiting to hear that its id is stored.
   */
  onDurable(walSeq: number): boolean {
    let hasNewDirectoryId = false;
    while ((this.#pendingSaves[0]?.walSeq ?? Number.POSITIVE_INFINITY) <= walSeq) {
      const completed = this.#pendingSaves.shift();
      if (completed !== undefined && this.#membership.onSaved(completed.bytes)) hasNewDirectoryId = true;
    }
    return hasNewDirectoryId;
  }
}

type ByGroup<T> = Readonly<Partial<Record<number, T>>>;

/** What the storage engine knows about damage to this node's data. All but `isReadOnly` survives a restart. */
export interface DamageRecord {
  /** The first error that showed a file of the store to be damaged, or null if the store is intact. */
  readonly reason: string | null;
  /** True if the store accepts no writes, so that no group applies entries. */
  readonly isReadOnly: boolean;
  /**
   * The groups that apply no more entries, because an entry needs a damaged row. This node has never revealed the
   * result or the effect of an entry after the given index.
   */
  readonly stopped: ByGroup<number>;
  /** The groups that have a log, but whose state was lost with a damaged store. A snapshot must replace it. */
  readonly missing: readonly number[];
  /** The groups whose committed entries a leader has contradicted, each with a description. */
  readonly conflicts: ByGroup<string>;
}

/** Finds and removes damage. Responses arrive through `Storage.takeResponses`, with the caller's `tag`. */
export interface DamageStore {
  /** Returns the same object until the record changes. */
  record(): DamageRecord;
  /** Adds to `DamageRecord.conflicts`. It becomes durable in the background. */
  recordConflict(group: number, description: string): void;
  /**
   * Reads all rows of a group that has state. The response is empty if they are intact. Otherwise it is a range that
   * includes the unreadable keys: { length of the first key u32, first key, end key }.
   */
  scrub(group: number, tag: number): void;
  /**
   * Replaces the store with an empty one, and keeps the logs. No entry may be applied to a group from this call until
   * it has installed a snapshot. The response `ERAFT_OVERLOADED` means that the call must be repeated.
   */
  discardStore(tag: number): void;
}

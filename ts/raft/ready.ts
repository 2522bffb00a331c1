import type { HardState, LogEntry, Message, ReplicaId } from './messages.js';

/**
 * Identifies the writes of a Ready. The caller passes it to `RaftNode.onDurable` once they are on disk.
 *
 * `epoch` lets the core ignore a notification for entries that were overwritten while their write was in progress (the
 * ABA problem).
 */
export interface PersistMarker {
  readonly epoch: number;
  /** The term and vote at the time of the Ready. */
  readonly term: number;
  readonly vote: ReplicaId;
  /** The last entry of the log, including the entries of this Ready. */
  readonly lastIndex: number;
  readonly lastTerm: number;
}

/** The index and term of the last entry that a snapshot covers. */
export interface SnapshotPosition {
  readonly index: number;
  readonly term: number;
}

/**
 * The work that the Raft core needs its caller to perform, like etcd's `Ready`. It is immutable, so the caller may keep
 * it until its writes complete.
 */
export interface Ready {
  /** The hard state to write before `append`. Null if no write is needed. */
  readonly hardState: HardState | null;
  /** The entries to write, in order. They replace any stored entries from the first one's index onward. */
  readonly append: readonly LogEntry[];
  /**
   * A new leader's no-op entry, which is also in `append`. The caller did not propose it, and so must encode it now.
   * Null if there is none.
   */
  readonly noopEntry: LogEntry | null;
  /** The marker to pass to `onDurable` once `hardState` and `append` are on disk. Null if there is nothing to write. */
  readonly persist: PersistMarker | null;
  /** Messages that may be sent without waiting for any write. */
  readonly sendNow: readonly Message[];
  /** Messages that may be sent only after the writes of this Ready and all earlier ones are durable. */
  readonly sendWhenDurable: readonly Message[];
  /** The index up to which entries are committed and locally durable, and may be applied. Never decreases. */
  readonly applyUpTo: number;
  /**
   * Followers that need a snapshot. For each one, the caller must call `offerSnapshot` once the follower's node has
   * received a snapshot, or else `onSnapshotFailed`. A follower is not listed again until then, or until
   * `needsSnapshot` has become false.
   */
  readonly needSnapshot: readonly ReplicaId[];
  /**
   * A snapshot to install after writing `append`, or null. The caller must durably replace the state machine and the
   * log, and then call `onInstalled`; or call `onInstallFailed` if it changed nothing. It must not apply further
   * entries until then.
   */
  readonly install: SnapshotPosition | null;
}

export type Role = 'follower' | 'preCandidate' | 'candidate' | 'leader';

export type ProposeResult = { readonly index: number } | { readonly rejected: 'not-leader' | 'uncommitted-limit' };

import type { StorageProgress } from '../../ts/storage/index.js';

export type DiskSpace = Pick<StorageProgress, 'roomBytes' | 'isReserveLow'> & Partial<StorageProgress>;

/** A step of a snapshot transfer. The sender opens the snapshot, and the other steps are the receiver's. */
export type SnapshotEvent = { readonly group: number } & (
  | { readonly kind: 'opened' | 'announced' | 'installing' | 'installed' }
  /** The bytes are valid only during the call. */
  | { readonly kind: 'chunk'; readonly bytes: Uint8Array }
);

/** Receives notifications from the wrappers around a simulated node's storage engine (observed-storage.ts). */
export interface StorageObserver {
  /**
   * Called with the encoded log entries in `records[start..end)` when they are submitted to the WAL. The buffer is
   * valid only during the call.
   */
  onRecords(records: Uint8Array, start: number, end: number): void;
  /** Called when the simulated disk has new work. */
  onWorkQueued(): void;
  onSnapshot(event: SnapshotEvent): void;
  onDiscardStarted(): void;
  /** Called when the request to discard the store has succeeded or failed. */
  onDiscardEnded(): void;
  /** Called when the node asks the storage to record that its data directory was rolled back. */
  onRollbackDetected(reason: string): void;
  /** Draws the additional time that a bulk operation takes. See delayed-responses.ts. */
  bulkDelayMs(): number;
  /** Runs `complete` after `ms`, and then tells the node that its storage has made progress. */
  completeAfter(ms: number, complete: () => void): void;
  /** Sets the engine's clock to the node's lease clock. Called before each call that reads it. */
  updateClock(): void;
  /** Returns the values that replace those of the in-memory disk, which always has room. */
  diskSpace(): DiskSpace | undefined;
}

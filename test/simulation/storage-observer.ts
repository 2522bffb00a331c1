import type { StorageProgress } from '../../ts/storage/index.js';

export type DiskSpace = Pick<StorageProgress, 'roomBytes' | 'isReserveLow'> & Partial<StorageProgress>;

/** Receives notifications from the wrappers around a simulated node's storage engine (observed-storage.ts). */
export interface StorageObserver {
  /**
   * Called with the encoded log entries in `records[start..end)` when they are submitted to the WAL. The buffer is
   * valid only during the call.
   */
  onRecords(records: Uint8Array, start: number, end: number): void;
  /** Called when the simulated disk has new work. */
  onWorkQueued(): void;
  onStoreDiscarded(): void;
  /** Sets the engine's clock to the node's lease clock. Called before each call that reads it. */
  updateClock(): void;
  /** Returns the values that replace those of the in-memory disk, which always has room. */
  diskSpace(): DiskSpace | undefined;
}

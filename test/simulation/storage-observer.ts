/** Observes the calls to a node's storage. */
export interface StorageObserver {
  /** Called with records that are submitted to the WAL. The buffer is valid only during the call. */
  onRecords(slab: Uint8Array, start: number, end: number): void;
  /** Called when the simulated disk has new work. */
  onWorkQueued(): void;
}

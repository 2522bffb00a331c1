// The stores that are compared, and the interface through which they are measured.

export const SYSTEMS = ['eraft', 'eraft-polling', 'eraft-3', 'lmdb', 'classic-level', 'rocksdb'] as const;
export type SystemName = (typeof SYSTEMS)[number];

/**
 * Each store's configuration, as printed in the report. In all of them, a put is synced before its promise resolves.
 */
export const SETTINGS: Readonly<Record<SystemName, string>> = {
  eraft: 'Store, one node; gets are linearizable and asynchronous',
  'eraft-polling': 'the same, with busy polling (pollMicros 1000)',
  'eraft-3': 'Store, three nodes in three processes, callers in the leader process; puts are synced on a quorum',
  lmdb: 'lmdb-js, overlappingSync off, built-in batching per event-loop turn, synced before puts resolve; synchronous getBinary',
  'classic-level':
    'LevelDB, one synced batch per event-loop turn, no compression, memtable 16 MiB, cache 128 MiB; getSync',
  rocksdb:
    '@nxtedition/rocksdb, one synced batch per event-loop turn, no compression, memtable 16 MiB, cache 128 MiB; one getMany per turn',
};

export interface MeasuredStore {
  /** Resolves when the write is synced to disk. */
  put(key: string, value: Uint8Array): Promise<unknown>;
  /** Returns a buffer that the caller owns. It is synchronous if that is the store's fastest read path. */
  get(key: string): Uint8Array | undefined | Promise<Uint8Array | undefined>;
  close(): Promise<unknown>;
  /** The store's other processes, whose CPU time is also counted. */
  readonly pids: readonly number[];
}

// An in-memory implementation of SnapshotFiles, the interface through which a replica creates, sends and receives Raft
// snapshots in chunks. Operations complete only when the test calls `runCallbacks`.
import { EraftError } from '../../../ts/base/errors.js';
import type { Callback, OfferedSnapshot, SnapshotFiles, SnapshotInfo } from '../../../ts/multiraft/snapshot/files.js';
import type { SnapshotPosition } from '../../../ts/raft/index.js';

/** The snapshot files that survive a restart. */
export interface SnapshotDisk {
  complete: { info: SnapshotInfo; chunks: Uint8Array[] } | null;
  /** The snapshot that a leader has offered, with the chunks received so far. */
  partial: { offered: OfferedSnapshot; chunks: Uint8Array[] } | null;
}

export const emptyDisk = (): SnapshotDisk => ({ complete: null, partial: null });

/**
 * Returns a disk with a complete snapshot. Chunk i (counted from 0) is filled with the byte i + 1, which `receiveChunk`
 * checks in place of a checksum.
 */
export function diskWithSnapshot(
  index: number,
  term: number,
  chunks: number,
  chunkBytes: number,
  id = 1,
): SnapshotDisk {
  const contents = Array.from({ length: chunks }, (_, i) => new Uint8Array(chunkBytes).fill(i + 1));
  return { complete: { info: infoOf(index, term, contents, id), chunks: contents }, partial: null };
}

function infoOf(index: number, term: number, chunks: Uint8Array[], id: number): SnapshotInfo {
  const bytes = chunks.reduce((sum, chunk) => sum + chunk.length, 0);
  const hexId = id.toString(16).padStart(32, '0');
  // `time` and `nextRevision` are arbitrary.
  return { id: hexId, index, term, chunks: chunks.length, bytes, time: 5, nextRevision: 9, conf: new Uint8Array(0) };
}

export class MemorySnapshotFiles implements SnapshotFiles {
  readonly disk: SnapshotDisk;
  /** The ids of the snapshots that are in use and must not be deleted. */
  readonly pinned: string[] = [];
  /** If set, the next operation fails with this error. */
  nextError: EraftError | null = null;
  /** The snapshot that `create` will produce. */
  nextSnapshot: SnapshotDisk['complete'] = null;
  createCount = 0;
  /** The chunk numbers that were read, in order. */
  reads: number[] = [];
  installed: SnapshotPosition[] = [];
  #pendingCallbacks: (() => void)[] = [];

  constructor(disk: SnapshotDisk) {
    this.disk = disk;
  }

  /** Completes all pending operations. Returns false if there were none. */
  runCallbacks(): boolean {
    const callbacks = this.#pendingCallbacks;
    this.#pendingCallbacks = [];
    for (const callback of callbacks) callback();
    return callbacks.length > 0;
  }

  latest(): SnapshotInfo | null {
    return this.disk.complete?.info ?? null;
  }

  pin(id: string): void {
    this.pinned.push(id);
  }

  unpin(id: string): void {
    this.pinned.splice(this.pinned.indexOf(id), 1);
  }

  create(done: Callback<SnapshotInfo>): void {
    this.createCount += 1;
    this.#defer(done, () => {
      this.disk.complete = this.nextSnapshot;
      return this.latest() as SnapshotInfo;
    });
  }

  /** Streams are used for backups. This stub opens stream 1, which is always empty. */
  openStream(done: Callback<number>): void {
    this.#defer(done, () => 1);
  }

  readStream(_stream: number, done: Callback<Uint8Array>): void {
    this.#defer(done, () => new Uint8Array(0));
  }

  closeStream(): void {}

  read(id: string, chunk: number, done: Callback<Uint8Array>): void {
    this.reads.push(chunk);
    const { complete } = this.disk;
    this.#defer(done, () => (complete?.info.id === id ? (complete.chunks[chunk] as Uint8Array) : new Uint8Array(0)));
  }

  /**
   * Starts or resumes receiving. Passes `done` the number of the first missing chunk, or the chunk count if none is
   * missing.
   */
  receive(offered: OfferedSnapshot, done: Callback<number>): void {
    if (this.disk.partial?.offered.id !== offered.id) this.disk.partial = { offered, chunks: [] };
    this.#defer(done, () =>
      this.latest()?.id === offered.id ? offered.chunks : (this.disk.partial?.chunks.length ?? 0),
    );
  }

  /** Stores a chunk, and passes `done` the number of the next one. */
  receiveChunk(chunk: number, bytes: Uint8Array, done: Callback<number>): void {
    const copy = new Uint8Array(bytes);
    this.#defer(done, () => {
      const { partial } = this.disk;
      if (partial === null || chunk !== partial.chunks.length || copy[0] !== chunk + 1)
        throw new EraftError('ERAFT_DATA_DAMAGED', `chunk ${chunk} is corrupt`);
      partial.chunks.push(copy);
      const { index, term, id, chunks } = partial.offered;
      if (partial.chunks.length === chunks) {
        this.disk.complete = { info: { ...infoOf(index, term, partial.chunks, 0), id }, chunks: partial.chunks };
        this.disk.partial = null;
      }
      return chunk + 1;
    });
  }

  install(position: SnapshotPosition, _conf: Uint8Array, done: Callback<true>): void {
    this.#defer(done, () => {
      this.installed.push(position);
      return true as const;
    });
  }

  #defer<T>(done: Callback<T>, operation: () => T): void {
    this.#pendingCallbacks.push(() => {
      const { nextError } = this;
      this.nextError = null;
      if (nextError !== null) {
        done(nextError, null);
        return;
      }
      let result: T;
      try {
        result = operation();
      } catch (error) {
        done(error as EraftError, null);
        return;
      }
      done(null, result);
    });
  }
}

// An in-memory implementation of SnapshotFiles. Operations complete only when the test calls `runCallbacks`.
import { EraftError } from '../../ts/base/errors.js';
import type { OfferedSnapshot, Callback, SnapshotFiles, SnapshotInfo } from '../../ts/host/snapshots/files.js';
import type { SnapshotPosition } from '../../ts/raft/index.js';

/** The snapshot files that survive a restart. */
export interface SnapshotDisk {
  complete: { info: SnapshotInfo; chunks: Uint8Array[] } | null;
  partial: { announced: OfferedSnapshot; chunks: Uint8Array[] } | null;
}

export const emptyDisk = (): SnapshotDisk => ({ complete: null, partial: null });

/**
 * Returns a disk with a complete snapshot. Each chunk is filled with its 1-based number, which stands in for a
 * checksum.
 */
export function diskWithSnapshot(
  index: number,
  term: number,
  chunks: number,
  chunkBytes: number,
  id = 1,
): SnapshotDisk {
  const made = Array.from({ length: chunks }, (_, i) => new Uint8Array(chunkBytes).fill(i + 1));
  return { complete: { info: infoOf(index, term, made, id), chunks: made }, partial: null };
}

function infoOf(index: number, term: number, chunks: Uint8Array[], id: number): SnapshotInfo {
  const bytes = chunks.reduce((sum, chunk) => sum + chunk.length, 0);
  const name = id.toString(16).padStart(32, '0');
  return { id: name, index, term, chunks: chunks.length, bytes, time: 5, nextRevision: 9, conf: new Uint8Array(0) };
}

export class MemorySnapshots implements SnapshotFiles {
  readonly disk: SnapshotDisk;
  readonly held: string[] = [];
  /** If set, the next operation fails with this error. */
  failure: EraftError | null = null;
  /** The snapshot that `create` will produce. */
  next: SnapshotDisk['complete'] = null;
  makes = 0;
  reads: number[] = [];
  installed: SnapshotPosition[] = [];
  #answers: (() => void)[] = [];

  constructor(disk: SnapshotDisk) {
    this.disk = disk;
  }

  /** Completes all pending operations. Returns false if there were none. */
  run(): boolean {
    const answers = this.#answers;
    this.#answers = [];
    for (const answer of answers) answer();
    return answers.length > 0;
  }

  latest(): SnapshotInfo | null {
    return this.disk.complete?.info ?? null;
  }

  pin(id: string): void {
    this.held.push(id);
  }

  unpin(id: string): void {
    this.held.splice(this.held.indexOf(id), 1);
  }

  create(done: Callback<SnapshotInfo>): void {
    this.makes += 1;
    this.#answer(done, () => {
      this.disk.complete = this.next;
      return this.latest() as SnapshotInfo;
    });
  }

  openStream(done: Callback<number>): void {
    this.#answer(done, () => 1);
  }

  readStream(_stream: number, done: Callback<Uint8Array>): void {
    this.#answer(done, () => new Uint8Array(0));
  }

  closeStream(): void {}

  read(id: string, chunk: number, done: Callback<Uint8Array>): void {
    this.reads.push(chunk);
    const { complete } = this.disk;
    this.#answer(done, () => (complete?.info.id === id ? (complete.chunks[chunk] as Uint8Array) : new Uint8Array(0)));
  }

  receive(announced: OfferedSnapshot, done: Callback<number>): void {
    if (this.disk.partial?.announced.id !== announced.id) this.disk.partial = { announced, chunks: [] };
    this.#answer(done, () =>
      this.latest()?.id === announced.id ? announced.chunks : (this.disk.partial?.chunks.length ?? 0),
    );
  }

  receiveChunk(chunk: number, bytes: Uint8Array, done: Callback<number>): void {
    const copy = new Uint8Array(bytes);
    this.#answer(done, () => {
      const { partial } = this.disk;
      if (partial === null || chunk !== partial.chunks.length || copy[0] !== chunk + 1)
        throw new EraftError('ERAFT_DATA_DAMAGED', `chunk ${chunk} is corrupt`);
      partial.chunks.push(copy);
      const { index, term, id, chunks } = partial.announced;
      if (partial.chunks.length === chunks) {
        this.disk.complete = { info: { ...infoOf(index, term, partial.chunks, 0), id }, chunks: partial.chunks };
        this.disk.partial = null;
      }
      return chunk + 1;
    });
  }

  install(point: SnapshotPosition, _conf: Uint8Array, done: Callback<true>): void {
    this.#answer(done, () => {
      this.installed.push(point);
      return true as const;
    });
  }

  #answer<T>(done: Callback<T>, value: () => T): void {
    this.#answers.push(() => {
      const { failure } = this;
      this.failure = null;
      if (failure !== null) {
        done(failure, null);
        return;
      }
      let result: T;
      try {
        result = value();
      } catch (error) {
        done(error as EraftError, null);
        return;
      }
      done(null, result);
    });
  }
}

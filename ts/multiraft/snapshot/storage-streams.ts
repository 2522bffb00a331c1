import { u32At } from '../../proto/integers.js';
import { readSnapshotHeader } from '../../proto/snapshot-header.js';
import type { SnapshotPosition } from '../../raft/ready.js';
import type { SnapshotAnnouncement, SnapshotStore } from '../../storage/index.js';
import type { RequestTags } from '../request-tags.js';
import type { Callback, OpenSnapshot, ReceiveProgress, SnapshotStreams } from './streams.js';

/** Implements `SnapshotStreams` on the native storage engine; streams.ts documents the methods. */
export class StorageSnapshotStreams implements SnapshotStreams {
  readonly #store: SnapshotStore;
  readonly #groupId: number;
  readonly #tags: RequestTags;

  constructor(store: SnapshotStore, groupId: number, tags: RequestTags) {
    this.#store = store;
    this.#groupId = groupId;
    this.#tags = tags;
  }

  open(done: Callback<OpenSnapshot>): void {
    this.#store.openSnapshot(this.#groupId, this.#tagFor(done, readOpenSnapshot));
  }

  openBackup(
    done: Callback<number>,
    { snapshotId, group, content }: { snapshotId: number | undefined; group: number; content: Uint8Array },
  ): void {
    const tag = this.#tagFor(done, (bytes) => u32At(bytes, 0));
    this.#store.openStream(group, snapshotId, tag, content);
  }

  read(stream: number, done: Callback<Uint8Array>): void {
    const tag = this.#tagFor(done, (bytes) => bytes.slice());
    this.#store.readStream(stream, tag);
  }

  close(stream: number): void {
    this.#store.closeStream(stream);
  }

  receive(announcement: SnapshotAnnouncement, done: Callback<true>): void {
    this.#store.beginReceive(this.#groupId, announcement, this.#tagFor(done, succeeded));
  }

  receiveChunk(bytes: Uint8Array, done: Callback<ReceiveProgress>): void {
    this.#store.receiveChunk(this.#groupId, bytes, this.#tagFor(done, readReceiveProgress));
  }

  cancelReceive(): void {
    this.#store.cancelReceive(this.#groupId);
  }

  install({ index, term }: SnapshotPosition, conf: Uint8Array, done: Callback<true>): void {
    this.#store.install(this.#groupId, index, term, this.#tagFor(done, succeeded), conf);
  }

  /**
   * Returns a request tag whose response calls `done`.
   * @param decode - Converts the response bytes, which are valid only during the call.
   */
  #tagFor<T>(done: Callback<T>, decode: (bytes: Uint8Array) => T): number {
    return this.#tags.register((error, buffer, start, end) => {
      if (error === undefined) done(null, decode(buffer.subarray(start, end)));
      else done(error, null);
    });
  }
}

/** Decodes the response to `SnapshotStore.openSnapshot`: stream id u32, zero u32, estimated bytes u64, first chunk. */
export function readOpenSnapshot(response: Uint8Array): OpenSnapshot {
  const header = response.slice(16);
  const { id, index, term } = readSnapshotHeader(header);
  const bytes = u32At(response, 8) + u32At(response, 12) * 2 ** 32;
  return { announcement: { id, index, term, bytes }, header, stream: u32At(response, 0) };
}

function readReceiveProgress(response: Uint8Array): ReceiveProgress {
  return response.length === 0 ? { kind: 'partial' } : { kind: 'complete', header: readSnapshotHeader(response) };
}

function succeeded(): true {
  return true;
}

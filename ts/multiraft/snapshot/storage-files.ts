import { u32At } from '../../proto/integers.js';
import type { SnapshotPosition } from '../../raft/ready.js';
import type { SnapshotStore } from '../../storage/index.js';
import type { RequestTags } from '../request-tags.js';
import type { Callback, OfferedSnapshot, SnapshotFiles, SnapshotInfo } from './files.js';

/** Implements `SnapshotFiles` on the native storage engine; files.ts documents the methods. */
export class StorageSnapshotFiles implements SnapshotFiles {
  readonly #store: SnapshotStore;
  readonly #groupId: number;
  readonly #tags: RequestTags;

  constructor(store: SnapshotStore, groupId: number, tags: RequestTags) {
    this.#store = store;
    this.#groupId = groupId;
    this.#tags = tags;
  }

  latest(): SnapshotInfo | null {
    return this.#store.latest(this.#groupId);
  }

  pin(id: string): void {
    this.#store.retain(id);
  }

  unpin(id: string): void {
    this.#store.release(id);
  }

  create(done: Callback<SnapshotInfo>): void {
    this.#store.create(
      this.#groupId,
      this.#tagFor(done, () => this.#requireLatest()),
    );
  }

  openStream(
    done: Callback<number>,
    { snapshotId, group, content }: { snapshotId: number | undefined; group: number; content: Uint8Array },
  ): void {
    this.#store.openStream(group, snapshotId, this.#tagFor(done, readU32), content);
  }

  readStream(stream: number, done: Callback<Uint8Array>): void {
    this.#store.readStream(stream, this.#tagFor(done, copy));
  }

  closeStream(stream: number): void {
    this.#store.closeStream(stream);
  }

  read(id: string, chunk: number, done: Callback<Uint8Array>): void {
    this.#store.readChunk(id, chunk, this.#tagFor(done, copy));
  }

  receive(offered: OfferedSnapshot, done: Callback<number>): void {
    this.#store.beginReceive(this.#groupId, offered, this.#tagFor(done, readU32));
  }

  receiveChunk(chunk: number, bytes: Uint8Array, done: Callback<number>): void {
    this.#store.receiveChunk(this.#groupId, chunk, bytes, /* start */ 0, bytes.length, this.#tagFor(done, readU32));
  }

  install({ index, term }: SnapshotPosition, conf: Uint8Array, done: Callback<true>): void {
    const tag = this.#tagFor(done, () => true as const);
    this.#store.install(this.#groupId, index, term, tag, conf);
  }

  #requireLatest(): SnapshotInfo {
    const latest = this.latest();
    if (latest === null) throw new Error('the storage engine created a snapshot but does not list it');
    return latest;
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

function readU32(bytes: Uint8Array): number {
  return u32At(bytes, 0);
}

function copy(bytes: Uint8Array): Uint8Array {
  return bytes.slice();
}

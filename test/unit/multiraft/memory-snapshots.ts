// An in-memory implementation of SnapshotStreams, the interface through which a replica sends and receives Raft
// snapshots in chunks. Operations complete only when the test calls `runCallbacks`.
import { EraftError } from '../../../ts/base/errors.js';
import type {
  Callback,
  OpenSnapshot,
  ReceiveProgress,
  SnapshotStreams,
} from '../../../ts/multiraft/snapshot/streams.js';
import type { SnapshotPosition } from '../../../ts/raft/index.js';
import type { SnapshotAnnouncement } from '../../../ts/storage/index.js';

/** The applied state of a replica, and the size of its snapshots. */
export interface FakeState extends SnapshotPosition {
  readonly chunkCount: number;
  readonly chunkBytes: number;
}

/** Returns a state at index 40 of term 4. */
export const stateOf = (chunkCount: number, chunkBytes = 100): FakeState => ({
  index: 40,
  term: 4,
  chunkCount,
  chunkBytes,
});

/** Chunk i is filled with the byte i, which `receiveChunk` checks in place of a checksum. */
export const chunkOf = ({ chunkBytes }: FakeState, index: number): Uint8Array => new Uint8Array(chunkBytes).fill(index);

let lastStream = 0;

export class MemorySnapshotStreams implements SnapshotStreams {
  state: FakeState;
  /** The number of the next chunk of each open stream. */
  readonly openStreams = new Map<number, number>();
  openedCount = 0;
  incoming: { readonly announcement: SnapshotAnnouncement; chunkCount: number; bytes: number } | null = null;
  /** If set, the next operation fails with this error. */
  nextError: EraftError | null = null;
  readonly installed: SnapshotPosition[] = [];
  #pendingCallbacks: (() => void)[] = [];

  constructor(state = stateOf(0)) {
    this.state = state;
  }

  /** Completes all pending operations. Returns false if there were none. */
  runCallbacks(): boolean {
    const callbacks = this.#pendingCallbacks.splice(0);
    for (const callback of callbacks) callback();
    return callbacks.length > 0;
  }

  open(done: Callback<OpenSnapshot>): void {
    this.#defer(done, () => {
      const { index, term, chunkCount, chunkBytes } = this.state;
      const stream = ++lastStream;
      this.openedCount += 1;
      this.openStreams.set(stream, 1);
      const announcement = { index, term, id: stream.toString(16).padStart(32, '0'), bytes: chunkCount * chunkBytes };
      return { announcement, header: chunkOf(this.state, 0), stream };
    });
  }

  openBackup(): void {
    throw new Error('these tests take no backups');
  }

  read(stream: number, done: Callback<Uint8Array>): void {
    this.#defer(done, () => {
      const next = this.openStreams.get(stream);
      if (next === undefined) throw new EraftError('ERAFT_SNAPSHOT_LOST', 'the stream is closed');
      this.openStreams.set(stream, next + 1);
      return next < this.state.chunkCount ? chunkOf(this.state, next) : new Uint8Array(0);
    });
  }

  close(stream: number): void {
    this.openStreams.delete(stream);
  }

  receive(announcement: SnapshotAnnouncement, done: Callback<true>): void {
    this.#defer(done, () => {
      this.incoming = { announcement, chunkCount: 0, bytes: 0 };
      return true as const;
    });
  }

  /** A snapshot is complete once it has the announced size. */
  receiveChunk(bytes: Uint8Array, done: Callback<ReceiveProgress>): void {
    const { 0: firstByte, length } = bytes;
    this.#defer(done, (): ReceiveProgress => {
      const { incoming } = this;
      if (incoming === null || firstByte !== incoming.chunkCount % 256)
        throw new EraftError('ERAFT_DATA_DAMAGED', 'the chunk is corrupt');
      incoming.chunkCount += 1;
      incoming.bytes += length;
      if (incoming.bytes < incoming.announcement.bytes) return { kind: 'partial' };
      return { kind: 'complete', header: { ...incoming.announcement, time: 5, nextRevision: 9, conf: undefined } };
    });
  }

  cancelReceive(): void {
    this.#pendingCallbacks.push(() => {
      this.incoming = null;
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
      let result: T;
      try {
        if (nextError !== null) throw nextError;
        result = operation();
      } catch (error) {
        done(error as EraftError, null);
        return;
      }
      done(null, result);
    });
  }
}

import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { MiB } from '../base/limits.js';
import type { JournalApplier } from './applier.js';
import { type JournalPoint, type JournalSnapshot, type JournalStore, NO_SNAPSHOT } from './journal-store.js';
import { packChunks } from './snapshot-framing.js';

/** The limit on concurrent chunk writes. Proposals share their queue, so this bounds how long a proposal waits. */
export const CHUNKS_IN_FLIGHT_MAX = 4;
/**
 * The limit on chunks that were read from the state machine but are not yet written. If the whole state fits in this
 * many chunks, `apply` is blocked only while the state is copied, and not while it is replicated.
 */
const CHUNKS_BUFFERED_MAX = 256;
const RETRY_MS = 2_000;
const RETRY_MS_MAX = 300_000;
/** How long the state machine may take to produce the pieces for one chunk. `apply` is blocked during that time. */
const STALL_TIMEOUT_MS = 60_000;
/**
 * On full disks, a snapshot may take this share of what is left of the disk reserve (docs/internals/disk-space.md). The
 * Raft log holds a second copy of the snapshot, and the compaction that frees the space needs the rest.
 */
const SNAPSHOT_SHARE_OF_RESERVE = 1 / 4;

export interface SnapshotterOptions {
  readonly snapshotAfterBytes: number;
  readonly chunkBytes: number;
  readonly clock: Clock;
}

// SAFETY: deletions are replicated, so data that is deleted too early is lost on every node.
// Claim:   at every log index, the current snapshot is complete, and all batches after it exist.
// Why:     a snapshot becomes current only after all its chunks are written, and only if no newer one was started. So
//          the current id only increases, and the snapshot that is current just after a new one starts is the one that
//          it will replace. A snapshot that is not ahead of that predecessor is abandoned, so the current position
//          only increases too. Only two things are deleted: chunks of snapshots that can never be current again, and
//          batches that a current snapshot includes. Both deletions are safe however late they are applied.
// Assumes: `JournalStore.setCurrentSnapshot` is a conditional write.
// Tested:  test/sim/state-machine/simulation.test.ts; test/unit/state-machine/snapshots.test.ts.
/**
 * Writes snapshots of the application's state machine to the replicated store, and deletes the data that they
 * supersede.
 */
export class Snapshotter {
  readonly #journalStore: JournalStore;
  readonly #applier: JournalApplier;
  readonly #reserveLeftBytes: () => number;
  readonly #catchUp: () => Promise<void>;
  readonly #options: SnapshotterOptions;
  /**
   * The current snapshot's metadata as it was last read or written. Another node may have written a newer one since.
   */
  #currentSnapshot: JournalSnapshot = NO_SNAPSHOT;
  #inProgress: Promise<void> | null = null;
  #retryMs = RETRY_MS;
  #retryAt = Number.NEGATIVE_INFINITY;

  /**
   * @param reserveLeftBytes - Returns the free part of the disk reserve, or Infinity unless the disks are full.
   * @param catchUp - Waits until all batches that are committed now are applied.
   */
  constructor(
    journalStore: JournalStore,
    applier: JournalApplier,
    reserveLeftBytes: () => number,
    catchUp: () => Promise<void>,
    options: SnapshotterOptions,
  ) {
    this.#journalStore = journalStore;
    this.#applier = applier;
    this.#reserveLeftBytes = reserveLeftBytes;
    this.#catchUp = catchUp;
    this.#options = options;
  }

  /**
   * A snapshot is due only after the journal has grown by at least the previous snapshot's size, so a large state is
   * written rarely.
   */
  get #isDue(): boolean {
    const bytesSinceSnapshot = this.#applier.applied.journalBytes - this.#currentSnapshot.journalBytes;
    return bytesSinceSnapshot >= Math.max(this.#options.snapshotAfterBytes, this.#currentSnapshot.bytes);
  }

  get #areDisksFull(): boolean {
    return Number.isFinite(this.#reserveLeftBytes());
  }

  /** Starts a snapshot if one is due and none is in progress. */
  startIfDue(onFailed: (error: unknown) => void): void {
    if (this.#inProgress !== null || !this.#isDue || this.#options.clock.now() < this.#retryAt) return;
    this.#start(() => this.#isDue).catch((error: unknown) => {
      this.#retryAt = this.#options.clock.now() + this.#retryMs;
      // An attempt may fill the disks again, and commands are then refused until its chunks are gone.
      this.#retryMs = isDiskFull(error) ? Math.min(2 * this.#retryMs, RETRY_MS_MAX) : RETRY_MS;
      onFailed(error);
    });
  }

  /** Resolves when a snapshot includes every batch that is currently applied on this node. */
  async snapshotNow(): Promise<void> {
    const { position } = this.#applier.applied;
    while (this.#inProgress !== null) await this.#inProgress.catch(() => undefined);
    await this.#start(() => this.#currentSnapshot.position < position);
  }

  #start(isNeeded: () => boolean): Promise<void> {
    this.#inProgress = this.#takeSnapshot(isNeeded)
      // On full disks, also delete the batches that `#takeSnapshot` keeps for lagging nodes.
      .then(() => (this.#areDisksFull ? this.#journalStore.dropBatchesBefore(this.#currentSnapshot) : undefined))
      .catch(async (error: unknown) => {
        if (isDiskFull(error)) await this.#freeSpace();
        throw error;
      })
      .finally(() => {
        this.#inProgress = null;
      });
    return this.#inProgress;
  }

  /** Deletes all but the current snapshot and the batches after it. Adds no data, so that it works on full disks. */
  async #freeSpace(): Promise<void> {
    const journalStore = this.#journalStore;
    const { chunkBytes } = this.#options;
    const endId = await journalStore.abortSnapshots();
    const current = await journalStore.readCurrentSnapshot('linearizable');
    if (current.id !== NO_SNAPSHOT.id) await journalStore.dropChunks(0, current.id, chunkBytes);
    if (current.id + 1 < endId) await journalStore.dropChunks(current.id + 1, endId, chunkBytes);
    await journalStore.dropBatchesBefore(current);
  }

  async #takeSnapshot(isNeeded: () => boolean): Promise<void> {
    const journalStore = this.#journalStore;
    const { chunkBytes } = this.#options;
    this.#currentSnapshot = await journalStore.readCurrentSnapshot('linearizable');
    if (!isNeeded()) return;
    // During the replay after a restart, state on disk has more commands than `applier.applied` says. Another node that
    // restored a snapshot of it would skip those commands, although its callers may await their results.
    await this.#catchUp();
    // Only a measured snapshot may use the reserve. If the disks fill up after this point, the snapshot fails.
    const reserveBytesMax = this.#areDisksFull ? await this.#measureAgainstReserve() : 0;
    const id = await journalStore.beginSnapshot();
    // Read again: `beginSnapshot` has fenced off earlier snapshots, so none of them can still become current.
    const previous = await journalStore.readCurrentSnapshot('linearizable');
    await journalStore.dropChunks(previous.id + 1, id, chunkBytes); // left over from incomplete snapshots
    if (this.#applier.applied.position <= previous.position) return;
    const { point, bytes, writes } = await this.#capture(async (chunks, point) => ({
      point,
      ...(await this.#writeChunks(id, chunks, reserveBytesMax)),
    }));
    await Promise.all(writes);
    const snapshot = { ...point, id, bytes };
    await journalStore.setCurrentSnapshot(snapshot);
    this.#currentSnapshot = snapshot;
    this.#retryMs = RETRY_MS;
    await journalStore.dropChunks(0, id, chunkBytes);
    // Keep the batches after the previous snapshot, so that a slightly lagging node needs no restore.
    await journalStore.dropBatchesBefore(previous);
  }

  /** Calls the state machine's `snapshot`, and passes the result to `consume` as chunks. */
  #capture<T>(consume: (chunks: AsyncIterable<Uint8Array>, point: JournalPoint) => Promise<T>): Promise<T> {
    const { chunkBytes } = this.#options;
    return this.#applier.captureSnapshot((pieces, point) =>
      consume(this.#withStallTimeout(packChunks(pieces, chunkBytes)), point),
    );
  }

  /**
   * Measures a snapshot without writing it, because a write that failed halfway would waste the space that a smaller
   * snapshot needs later. Returns how many bytes the snapshot may take from the reserve.
   *
   * @throws ERAFT_DISK_FULL if the snapshot exceeds that limit.
   */
  async #measureAgainstReserve(): Promise<number> {
    const bytesMax = this.#reserveLeftBytes() * SNAPSHOT_SHARE_OF_RESERVE;
    await this.#capture(async (chunks) => {
      let bytes = 0;
      for await (const chunk of chunks) {
        bytes += chunk.length;
        if (bytes > bytesMax) throw diskFullError(`exceeds the ${(bytesMax / MiB).toFixed(1)} MiB that it may take`);
        await this.#yieldToHeartbeats();
      }
    });
    return bytesMax;
  }

  #yieldToHeartbeats(): Promise<void> {
    return new Promise((resolve) => this.#options.clock.endOfTurn(resolve));
  }

  async *#withStallTimeout(chunks: AsyncGenerator<Uint8Array>): AsyncGenerator<Uint8Array> {
    try {
      for (;;) {
        const next = await new Promise<IteratorResult<Uint8Array>>((resolve, reject) => {
          const message = `the state machine did not produce the next snapshot chunk within ${STALL_TIMEOUT_MS} ms`;
          const timer = this.#options.clock.after(STALL_TIMEOUT_MS, () => reject(new Error(message)));
          chunks
            .next()
            .finally(() => timer.cancel())
            .then(resolve, reject);
        });
        if (next.done === true) return;
        yield next.value;
      }
    } finally {
      chunks.return(undefined).catch(() => undefined); // not awaited, because a stalled generator may never return
    }
  }

  /**
   * Writes the chunks. Resolves as soon as the last one was read, with the writes that may still be in flight.
   */
  async #writeChunks(
    id: number,
    chunks: AsyncIterable<Uint8Array>,
    reserveBytesMax: number,
  ): Promise<{ bytes: number; writes: Promise<void>[] }> {
    const writes: Promise<void>[] = [];
    let failedWrite: Promise<void> | undefined;
    let count = 0;
    let bytes = 0;
    for await (const chunk of chunks) {
      // Awaiting a failed write throws its error.
      if (failedWrite !== undefined) await failedWrite;
      const chunkIndex = count++;
      bytes += chunk.length;
      const needsRoom = bytes > reserveBytesMax;
      // Start each write when the one that is `CHUNKS_IN_FLIGHT_MAX` places earlier has finished.
      const write = Promise.resolve(writes.at(-CHUNKS_IN_FLIGHT_MAX)).then(() => {
        if (needsRoom && this.#areDisksFull) throw diskFullError('does not fit');
        return this.#journalStore.putChunk(id, chunkIndex, chunk);
      });
      write.catch(() => {
        failedWrite ??= write;
      });
      writes.push(write);
      if (writes.length > CHUNKS_BUFFERED_MAX) await writes.shift();
      await this.#yieldToHeartbeats();
    }
    return { bytes, writes };
  }
}

function diskFullError(problem: string): EraftError {
  const advice =
    'Shrink the state with propose(command, { useReserve: true }) and retry, remove other files, or enlarge the disks';
  return new EraftError('ERAFT_DISK_FULL', `the disks are full, and the snapshot ${problem}. ${advice}`);
}

function isDiskFull(error: unknown): boolean {
  return EraftError.is(error) && error.code === 'ERAFT_DISK_FULL';
}

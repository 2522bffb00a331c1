import type { Bytes } from '../base/bytes.js';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { chunksOf } from './pieces.js';
import { type Head, NO_SNAPSHOT, type Rows } from './rows.js';
import type { Runner } from './runner.js';

/** The limit on concurrent chunk writes, which bounds how long proposals queue after them. */
export const CHUNKS_SENT_MAX = 4;
/**
 * The limit on chunks that were read from the state machine but are not yet written. A state that fits within it blocks
 * `apply` only while it is being copied.
 */
const CHUNKS_HELD_MAX = 256;
const RETRY_MS = 2_000;
/** How long the state machine may take to produce the pieces for one chunk. `apply` is blocked during that time. */
const STALL_MS = 60_000;

export interface SnapshotOptions {
  readonly clock: Clock;
  readonly snapshotAfterBytes: number;
  readonly chunkBytes: number;
}

// SAFETY: deletions are replicated, so no node keeps a copy of deleted data.
// Claim:   at every log index, the head refers to a complete snapshot, and all later batches exist.
// Why:     a head is written only after all its chunks, and only if no newer snapshot was started. So head ids
//          increase,
//          and the head that is read after starting a snapshot is the one that it replaces. So positions increase too.
//          Only two things are deleted: chunks that no future head can refer to, and batches up to the previous head.
//          Both deletions are safe however late they are applied.
// Assumes: `JournalStore.putHead` is a conditional write.
// Tested:  test/engine/simulation.test.ts; test/engine/runner.test.ts.
/**
 * Writes snapshots of the application's state machine to the replicated store, and deletes the data that they
 * supersede.
 */
export class Snapshots {
  readonly #rows: Rows;
  readonly #runner: Runner;
  readonly #o: SnapshotOptions;
  /** The head as it was last read or written. Another node may have written a newer one since. */
  #head: Head = NO_SNAPSHOT;
  #work: Promise<void> | null = null;
  #notBefore = Number.NEGATIVE_INFINITY;

  constructor(rows: Rows, runner: Runner, options: SnapshotOptions) {
    this.#rows = rows;
    this.#runner = runner;
    this.#o = options;
  }

  /**
   * A snapshot is due only after the journal has grown by at least the previous snapshot's size, so a large state is
   * written rarely.
   */
  get #isDue(): boolean {
    const grown = this.#runner.mark.journalBytes - this.#head.journalBytes;
    return grown >= Math.max(this.#o.snapshotAfterBytes, this.#head.bytes);
  }

  /** Starts a snapshot if one is due and none is in progress. */
  consider(onFailed: (error: unknown) => void): void {
    const { clock } = this.#o;
    if (this.#work !== null || !this.#isDue || clock.now() < this.#notBefore) return;
    this.#begin(() => this.#isDue).catch((error: unknown) => {
      this.#notBefore = clock.now() + RETRY_MS;
      onFailed(error);
    });
  }

  /** Resolves when a snapshot includes every batch that is currently applied on this node. */
  async demand(): Promise<void> {
    const { position } = this.#runner.mark;
    while (this.#work !== null) await this.#work.catch(() => undefined);
    await this.#begin(() => this.#head.position < position);
  }

  #begin(isNeeded: () => boolean): Promise<void> {
    this.#work = this.#make(isNeeded).finally(() => {
      this.#work = null;
    });
    return this.#work;
  }

  async #make(isNeeded: () => boolean): Promise<void> {
    const [rows, runner, { chunkBytes }] = [this.#rows, this.#runner, this.#o];
    this.#head = await rows.head('linearizable');
    if (!isNeeded()) return;
    const id = await rows.beginSnapshot();
    const before = await rows.head('linearizable');
    await rows.dropChunks(before.id + 1, id, chunkBytes); // left over from incomplete snapshots
    const { mark } = runner;
    if (mark.position <= before.position) return;
    if (!runner.has(0)) throw new EraftError('ERAFT_UNAVAILABLE', 'cannot take a snapshot while this node is catching up. Retry later');
    const { bytes, writes } = await runner.capture((pieces) => this.#send(id, pieces));
    await Promise.all(writes);
    const head = { ...mark, id, bytes };
    await rows.putHead(head);
    this.#head = head;
    await rows.dropChunks(0, id, chunkBytes);
    // Keep the batches after the previous snapshot, so that a slightly lagging node needs no restore.
    await rows.dropBatchesUpTo(before);
  }

  async *#unstalled(chunks: AsyncGenerator<Uint8Array>): AsyncGenerator<Uint8Array> {
    try {
      for (;;) {
        const next = await new Promise<IteratorResult<Uint8Array>>((resolve, reject) => {
          const timer = this.#o.clock.after(STALL_MS, () =>
            reject(new Error(`the state machine did not produce the next snapshot chunk within ${STALL_MS} ms`)),
          );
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
   * Writes the pieces as chunks. Resolves as soon as the last piece was read, with the writes that may still be in
   * flight.
   */
  async #send(
    id: number,
    pieces: Iterable<Bytes> | AsyncIterable<Bytes>,
  ): Promise<{ bytes: number; writes: Promise<void>[] }> {
    const writes: Promise<void>[] = [];
    let failed: Promise<void> | undefined;
    let [count, bytes] = [0, 0];
    for await (const chunk of this.#unstalled(chunksOf(pieces, this.#o.chunkBytes))) {
      if (failed !== undefined) await failed;
      const n = count++;
      bytes += chunk.length;
      const write = Promise.resolve(writes.at(-CHUNKS_SENT_MAX)).then(() => this.#rows.putChunk(id, n, chunk));
      write.catch(() => {
        failed ??= write;
      });
      writes.push(write);
      if (writes.length > CHUNKS_HELD_MAX) await writes.shift();
      await new Promise<void>((resolve) => this.#o.clock.endOfTurn(resolve)); // yield, so that heartbeats are sent
    }
    return { bytes, writes };
  }
}

import type { Bytes } from '../base/bytes.js';
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import { chunksOf } from './pieces.js';
import { type Head, NO_SNAPSHOT, type Rows } from './rows.js';
import type { Runner } from './runner.js';

/** On their way at once: proposals queue behind no more. */
export const CHUNKS_SENT_MAX = 4;
/** Taken from the machine and not yet written. A state that fits holds `apply` up only while it is copied. */
const CHUNKS_HELD_MAX = 256;
const RETRY_MS = 2_000;
/** For the machine to give the pieces of one chunk. `apply` waits meanwhile. */
const STALL_MS = 60_000;

export interface SnapshotOptions {
  readonly clock: Clock;
  readonly snapshotAfterBytes: number;
  readonly chunkBytes: number;
}

// SAFETY: what is dropped is gone on all replicas.
// Claim:   at every index of the log, the head names a complete snapshot, and all batches behind it are there.
// Why:     the head is written when all its chunks are, and only if no other snapshot was begun since its own. So ids of heads rise, and
//          the head that was read after the beginning is the one that is replaced: positions rise, too. Dropped are chunks that
//          no head can name any more, and batches up to the head before. Such a deletion is right however late it comes.
// Rests:   `Rows.putHead` is conditional.
// Checked: test/engine/simulation.test.ts; test/engine/runner.test.ts.
/** Writes snapshots of the user's machine into the replicated store, and drops what they make needless. */
export class Snapshots {
  readonly #rows: Rows;
  readonly #runner: Runner;
  readonly #o: SnapshotOptions;
  /** As it was read last: another replica may have written a newer one. */
  #head: Head = NO_SNAPSHOT;
  #work: Promise<void> | null = null;
  #notBefore = Number.NEGATIVE_INFINITY;

  constructor(rows: Rows, runner: Runner, options: SnapshotOptions) {
    this.#rows = rows;
    this.#runner = runner;
    this.#o = options;
  }

  /** Not before the journal has grown by the size of the last one: so a large state is written seldom. */
  get #isDue(): boolean {
    const grown = this.#runner.mark.journalBytes - this.#head.journalBytes;
    return grown >= Math.max(this.#o.snapshotAfterBytes, this.#head.bytes);
  }

  /** Begins one, if it is time. */
  consider(onFailed: (error: unknown) => void): void {
    const { clock } = this.#o;
    if (this.#work !== null || !this.#isDue || clock.now() < this.#notBefore) return;
    this.#begin(() => this.#isDue).catch((error: unknown) => {
      this.#notBefore = clock.now() + RETRY_MS;
      onFailed(error);
    });
  }

  /** Resolves when there is one with all that is applied here now. */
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
    await rows.dropChunks(before.id + 1, id, chunkBytes); // of those that were never completed
    const { mark } = runner;
    if (mark.position <= before.position) return;
    if (!runner.has(0)) throw new EraftError('ERAFT_UNAVAILABLE', 'this replica is catching up. Call again later');
    const { bytes, writes } = await runner.capture((pieces) => this.#send(id, pieces));
    await Promise.all(writes);
    const head = { ...mark, id, bytes };
    await rows.putHead(head);
    this.#head = head;
    await rows.dropChunks(0, id, chunkBytes);
    await rows.dropBatchesUpTo(before); // later ones stay: who lags a little needs no snapshot
  }

  async *#unstalled(chunks: AsyncGenerator<Uint8Array>): AsyncGenerator<Uint8Array> {
    try {
      for (;;) {
        const next = await new Promise<IteratorResult<Uint8Array>>((resolve, reject) => {
          const timer = this.#o.clock.after(STALL_MS, () =>
            reject(new Error(`the pieces of the snapshot have stalled for ${STALL_MS} ms`)),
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
      chunks.return(undefined).catch(() => undefined); // not awaited: it may never go on
    }
  }

  /** Resolves when the last piece is taken, with the writes that may still be under way. */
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
      await new Promise<void>((resolve) => this.#o.clock.endOfTurn(resolve)); // heartbeats go on
    }
    return { bytes, writes };
  }
}

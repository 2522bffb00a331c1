// The journal and snapshots of a replicated state machine, stored as keys of its private key-value store. Numbers in
// keys are big-endian u64.
//
// ```text
// j               the journal's last position
// j <position>    one batch (batch.ts)
// h               the current snapshot's SnapshotHead, as JSON
// c <id> <n>      chunk n of snapshot <id> (pieces.ts)
// w               a fencing key: its revision is the id of the only snapshot that may be written
// ```
import { EraftError } from '../base/errors.js';
import { MiB } from '../base/limits.js';
import type { CallOptions, Operation } from '../client/key-value.js';
import { KeyValueClient } from '../client/linked-key-value.js';

/** A point in the journal. */
export interface Mark {
  /** The position of the last batch up to this point. Positions count from 1. */
  readonly position: number;
  /** The total size of all batches up to this point. */
  readonly journalBytes: number;
}

/** The metadata of a complete snapshot. */
export interface Head extends Mark {
  readonly id: number;
  readonly bytes: number;
}

export const NO_SNAPSHOT: Head = { id: 0, position: 0, journalBytes: 0, bytes: 0 };

/** Options for internal calls, which must not depend on the application's timeout setting. */
const OWN = { timeoutMs: 10_000 } as const;
const LOCAL = { ...OWN, consistency: 'stale' } as const;
/** The approximate size of one range deletion. It is limited because proposals wait while a deletion scans its keys. */
const DELETE_BYTES = 4 * MiB;
const DELETE_KEYS_MAX = 4_096;

export class Rows extends KeyValueClient {
  readonly #text = this.as('bytes', 'utf8');

  /** Appends a batch to the journal exactly once, and resolves with its position. `batch` is copied synchronously. */
  async add(batch: Uint8Array, o: CallOptions): Promise<number> {
    return (await this.journal('j', batch, o)).value;
  }

  /** Returns the journal's last position, using a linearizable read. */
  async lastPosition(o: CallOptions): Promise<number> {
    return Number((await this.#text.get('j', o)) ?? 0);
  }

  /** Yields pages of the locally stored batches after `position`. Old batches may already have been deleted. */
  async *batches(position: number): AsyncGenerator<{ position: number; batch: Uint8Array }[]> {
    for await (const page of this.scan({ gte: keyOf('j', position + 1), lt: 'k', ...LOCAL }).pages())
      yield page.map(({ key, value }) => ({ position: Number(Buffer.from(key).readBigUInt64BE(1)), batch: value }));
  }

  async head(consistency: 'linearizable' | 'stale'): Promise<Head> {
    const text = await this.#text.get('h', { ...OWN, consistency });
    return text === undefined ? NO_SNAPSHOT : (JSON.parse(text) as Head);
  }

  /**
   * Yields the chunks of a snapshot in order.
   *
   * @throws ERAFT_SNAPSHOT_LOST if a newer snapshot has replaced it.
   */
  async *chunks({ id, bytes }: Head): AsyncGenerator<Uint8Array> {
    let [count, found] = [0, 0];
    // The scan's read snapshot expires if the consumer is slow. Chunks are immutable, so resume with a new scan for as
    // long as each scan makes progress.
    for (let first = -1; first < count && found < bytes; ) {
      first = count;
      try {
        const rest = { gte: keyOf('c', id, first), lt: keyOf('c', id + 1) };
        for await (const { key, value } of this.scan({ ...rest, snapshot: true, ...LOCAL })) {
          if (!keyOf('c', id, count).equals(key)) break;
          [count, found] = [count + 1, found + value.length];
          yield value;
        }
      } catch (error) {
        if (!EraftError.is(error) || error.code !== 'ERAFT_SNAPSHOT_LOST') throw error;
      }
    }
    if (found !== bytes) throw new EraftError('ERAFT_SNAPSHOT_LOST', 'a newer snapshot has replaced this one');
  }

  /**
   * Starts a snapshot and resolves with its id, which is higher than all earlier ids. This fences off the writes of all
   * snapshots that were started earlier.
   */
  async beginSnapshot(): Promise<number> {
    return (await this.put('w', '', OWN)).revision;
  }

  putChunk(id: number, n: number, chunk: Uint8Array): Promise<void> {
    return this.#writeAs(id, { put: keyOf('c', id, n), value: chunk });
  }

  putHead(head: Head): Promise<void> {
    return this.#writeAs(head.id, { put: 'h', value: JSON.stringify(head) });
  }

  /** Deletes the chunks of the snapshots whose ids are in [first, end). */
  dropChunks(first: number, end: number, chunkBytes: number): Promise<void> {
    return this.#drop(keyOf('c', first), keyOf('c', end), chunkBytes);
  }

  dropBatchesUpTo({ position, journalBytes }: Mark): Promise<void> {
    return this.#drop(keyOf('j', 0), keyOf('j', position + 1), journalBytes / (position + 1));
  }

  async #writeAs(id: number, operation: Operation): Promise<void> {
    const { ok } = await this.transact([operation], { ...OWN, when: [{ key: 'w', revision: id }] });
    if (!ok) throw new EraftError('ERAFT_SNAPSHOT_LOST', 'the snapshot was aborted because another node started a newer one');
  }

  async #drop(gte: Uint8Array, lt: Uint8Array, rowBytes: number): Promise<void> {
    const limit = Math.min(DELETE_KEYS_MAX, Math.ceil(DELETE_BYTES / rowBytes));
    for (let count = limit; count === limit; ) ({ count } = await this.deleteRange({ gte, lt, limit, ...OWN }));
  }
}

function keyOf(letter: string, ...numbers: number[]): Buffer {
  const key = Buffer.alloc(1 + 8 * numbers.length, letter);
  for (const [i, number] of numbers.entries()) key.writeBigUInt64BE(BigInt(number), 1 + 8 * i);
  return key;
}

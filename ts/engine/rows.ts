// What an engine keeps in the replicated store beneath it. Numbers in keys are u64, big-endian.
//
// ```text
// j               the last position of the journal      h            Head, as JSON: the snapshot that counts
// j <position>    a batch (batch.ts)                    c <id> <n>   chunk n of a snapshot (pieces.ts)
//                                                       w            its revision is the id of the one that may be written
// ```
import { EraftError } from '../base/errors.js';
import { MiB } from '../base/limits.js';
import type { CallOptions, Operation } from '../client/key-value.js';
import { LinkedKeyValue } from '../client/linked-key-value.js';

/** A place in the journal. */
export interface Mark {
  /** Of the last batch before it. They count from 1. */
  readonly position: number;
  /** Of all batches up to there. */
  readonly journalBytes: number;
}

/** A complete snapshot. */
export interface Head extends Mark {
  readonly id: number;
  readonly bytes: number;
}

export const NO_SNAPSHOT: Head = { id: 0, position: 0, journalBytes: 0, bytes: 0 };

/** The engine's own calls do not depend on how long its user likes to wait. */
const OWN = { timeoutMs: 10_000 } as const;
const LOCAL = { ...OWN, consistency: 'stale' } as const;
/** Proposals wait while a deletion walks its rows. */
const DELETE_BYTES = 4 * MiB;
const DELETE_KEYS_MAX = 4_096;

export class Rows extends LinkedKeyValue {
  readonly #text = this.as('bytes', 'utf8');

  /** Adds a batch to the journal, exactly once. Copied before this returns. Resolves with its position. */
  async add(batch: Uint8Array, o: CallOptions): Promise<number> {
    return (await this.journal('j', batch, o)).value;
  }

  /** Linearizable. */
  async lastPosition(o: CallOptions): Promise<number> {
    return Number((await this.#text.get('j', o)) ?? 0);
  }

  /** The batches behind `position` that this replica holds, page by page. Old ones may be gone. */
  async *batches(position: number): AsyncGenerator<{ position: number; batch: Uint8Array }[]> {
    for await (const page of this.scan({ gte: keyOf('j', position + 1), lt: 'k', ...LOCAL }).pages())
      yield page.map(({ key, value }) => ({ position: Number(Buffer.from(key).readBigUInt64BE(1)), batch: value }));
  }

  async head(consistency: 'linearizable' | 'stale'): Promise<Head> {
    const text = await this.#text.get('h', { ...OWN, consistency });
    return text === undefined ? NO_SNAPSHOT : (JSON.parse(text) as Head);
  }

  /** @throws EraftError ERAFT_SNAPSHOT_LOST: a newer snapshot has taken its place */
  async *chunks({ id, bytes }: Head): AsyncGenerator<Uint8Array> {
    let [count, found] = [0, 0];
    // A slow reader loses its view. Chunks never change, so it goes on in another one.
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

  /** Resolves with the id of a new snapshot, higher than all before. Those that were begun earlier can write nothing any more. */
  async beginSnapshot(): Promise<number> {
    return (await this.put('w', '', OWN)).revision;
  }

  putChunk(id: number, n: number, chunk: Uint8Array): Promise<void> {
    return this.#writeAs(id, { put: keyOf('c', id, n), value: chunk });
  }

  putHead(head: Head): Promise<void> {
    return this.#writeAs(head.id, { put: 'h', value: JSON.stringify(head) });
  }

  /** Of the snapshots with ids from `first` on that are less than `end`. */
  dropChunks(first: number, end: number, chunkBytes: number): Promise<void> {
    return this.#drop(keyOf('c', first), keyOf('c', end), chunkBytes);
  }

  dropBatchesUpTo({ position, journalBytes }: Mark): Promise<void> {
    return this.#drop(keyOf('j', 0), keyOf('j', position + 1), journalBytes / (position + 1));
  }

  async #writeAs(id: number, operation: Operation): Promise<void> {
    const { ok } = await this.transact([operation], { ...OWN, when: [{ key: 'w', revision: id }] });
    if (!ok) throw new EraftError('ERAFT_SNAPSHOT_LOST', 'another replica has begun a snapshot, which ends this one');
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

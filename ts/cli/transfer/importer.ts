// Writes the batches of a source to the cluster. Each batch is one `putAll` of a synchronous iterable, which needs no
// promise per entry. Several batches are in flight, so the cluster works while the next ones are read.
import { EraftError } from '../../base/errors.js';
import { onAbort } from '../../client/abort.js';
import type { KeyValue, PutEntry } from '../../client/key-value.js';
import { PUT_ALL_WINDOW } from '../../client/put-all.js';
import { type CollectionPart, type CollectionWriter, writePart } from './collection-parts.js';
import type { ImportBatch } from './source.js';

export class Importer {
  /** The number of keys that are certainly stored. It excludes the batches from the first failed one on. */
  keys = 0;
  /** A position before which all entries are stored. */
  position: string | undefined;
  readonly #kv: Pick<KeyValue, 'putAll'>;
  readonly #collections: CollectionWriter;
  readonly #stop = new AbortController();
  /** Resolves when all batches so far have settled, with true if all of them are stored. */
  #allStored = Promise.resolve(true);
  #pendingEntries = 0;
  #pendingBytes = 0;
  /** Wakes `#writeBatches` while it waits for room in `PUT_ALL_WINDOW`. */
  #onSettled: (() => void) | undefined;

  constructor(kv: Pick<KeyValue, 'putAll'>, collections: CollectionWriter) {
    this.#collections = collections;
    this.#kv = kv;
  }

  /** Stores all batches. After a failure it still waits for the puts in flight, so that `position` covers them. */
  async run(batches: AsyncIterable<ImportBatch>): Promise<void> {
    // Reading is not awaited, because an idle source must not delay the report of a failure.
    await new Promise<void>((resolve) => {
      onAbort(this.#stop.signal, resolve);
      this.#writeBatches(batches).then(resolve, (error) => this.#stop.abort(error));
    });
    await this.#allStored;
    this.#stop.signal.throwIfAborted();
  }

  interrupt(): void {
    this.#stop.abort(
      new EraftError('ERAFT_ABORTED', {
        summary: 'the import was interrupted',
        advice: 'resume it, or repeat it with --overwrite',
      }),
    );
  }

  async #writeBatches(batches: AsyncIterable<ImportBatch>): Promise<void> {
    for await (const batch of batches) {
      if (this.#stop.signal.aborted) return;
      const { entries, parts = [], position } = batch;
      // A batch with parts reaches its position only when the parts are stored too.
      const puts = { entries, position: parts.length > 0 ? undefined : position };
      // A batch starts only after the previous one is submitted, so the later of two entries with the same key wins.
      await new Promise<void>((onSubmitted) => this.#startPuts(puts, onSubmitted));
      if (parts.length > 0) await this.#writeParts(parts, position);
      while (this.#pendingEntries >= PUT_ALL_WINDOW.entries || this.#pendingBytes >= PUT_ALL_WINDOW.bytes)
        await new Promise<void>((resolve) => {
          this.#onSettled = resolve;
        });
    }
  }

  /** Writes parts of collections. It first waits for all puts, because Redis requests are not ordered with them. */
  async #writeParts(parts: readonly CollectionPart[], position: string | undefined): Promise<void> {
    if (!(await this.#allStored)) return;
    await Promise.all(parts.map((part) => writePart(this.#collections, part)));
    this.keys += parts.filter(({ more }) => !more).length;
    this.position = position ?? this.position;
  }

  #startPuts({ entries, position }: ImportBatch, onSubmitted: () => void): void {
    const count = entries.length;
    const bytes = entries.reduce((sum, { key, value }) => sum + key.length + value.length, 0);
    this.#pendingEntries += count;
    this.#pendingBytes += bytes;
    const stored = this.#kv.putAll(notifyAtEnd(entries, onSubmitted)).then(
      () => true,
      (error: unknown) => {
        // If `putAll` fails midway, its message names an index in this batch, which means nothing to the user.
        this.#stop.abort(EraftError.is(error) && error.outcome === 'unknown' ? (error.cause ?? error) : error);
        return false;
      },
    );
    this.#allStored = Promise.all([this.#allStored, stored]).then((results) => {
      this.#pendingEntries -= count;
      this.#pendingBytes -= bytes;
      this.#onSettled?.();
      if (results.includes(false)) return false;
      this.keys += count;
      this.position = position ?? this.position;
      return true;
    });
  }
}

function* notifyAtEnd(entries: readonly PutEntry[], onEnd: () => void): Generator<PutEntry> {
  yield* entries;
  onEnd();
}

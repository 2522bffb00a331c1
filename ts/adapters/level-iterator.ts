import { AbstractIterator } from 'abstract-level';
import { compareBytes } from '../base/bytes.js';
import type { KeyValue, ScanOptions } from '../client/key-value.js';
import { resolveRange } from '../client/range.js';

/** The range options that abstract-level passes to an implementation. */
export interface LevelRange extends Partial<Record<'gt' | 'gte' | 'lt' | 'lte', Uint8Array>> {
  reverse: boolean;
  /** The maximum number of entries, or -1 for no limit. */
  limit: number;
}

export interface IteratorOptions extends LevelRange {
  keys: boolean;
  values: boolean;
}

type LevelEntry = [key: Uint8Array | undefined, value: Uint8Array | undefined];

/** Pages start small and grow: a caller that seeks often needs few entries, and a sequential reader needs many. */
const PAGE_ENTRIES = { first: 16, max: 4_096 };

/** Wraps `bytes` in a Buffer without copying. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** Converts a Level range to scan options under `prefix`. In Level, `gte` overrides `gt` and `lte` overrides `lt`. */
export function toScanOptions(prefix: Uint8Array, range: LevelRange): ScanOptions {
  const scan: ScanOptions = { prefix, reverse: range.reverse };
  for (const name of [range.gte ? 'gte' : 'gt', range.lte ? 'lte' : 'lt'] as const) {
    const bound = range[name];
    if (bound !== undefined) scan[name] = Buffer.concat([prefix, bound]);
  }
  return scan;
}

/**
 * The iterator of `EraftLevel`. Each page is a separate scan, so the iterator holds no server state and survives
 * elections and splits.
 */
export class LevelIterator extends AbstractIterator<object, Uint8Array, Uint8Array> {
  readonly #kv: Promise<KeyValue>;
  readonly #prefix: Uint8Array;
  readonly #options: IteratorOptions;
  readonly #range: ScanOptions;
  /** The part of the range that has not been fetched yet. Undefined when the iterator is exhausted. */
  #remaining: ScanOptions | undefined;
  #page: LevelEntry[] = [];
  #pageIndex = 0;
  #nextPageEntries = PAGE_ENTRIES.first;

  constructor(db: object, options: IteratorOptions, kv: Promise<KeyValue>, prefix: Uint8Array) {
    super(db, options);
    this.#kv = kv;
    this.#prefix = prefix;
    this.#options = options;
    this.#range = { ...toScanOptions(prefix, options), keysOnly: !options.values };
    this.#remaining = this.#range;
  }

  protected async _next(): Promise<LevelEntry | undefined> {
    if (this.#pageIndex >= this.#page.length) await this.#fetch(1);
    return this.#page[this.#pageIndex++];
  }

  protected async _nextv(size: number): Promise<LevelEntry[]> {
    if (this.#pageIndex >= this.#page.length) await this.#fetch(size);
    const entries = this.#page.slice(this.#pageIndex, this.#pageIndex + size);
    this.#pageIndex += entries.length;
    return entries;
  }

  /** Moves to `target`. A target outside the iterator's range ends the iteration. */
  protected _seek(target: Uint8Array): void {
    const key = Buffer.concat([this.#prefix, target]);
    const { first, end } = resolveRange(this.#range);
    const isWithin = compareBytes(first, key) <= 0 && (end.length === 0 || compareBytes(key, end) < 0);
    this.#remaining = isWithin ? { ...this.#range, [this.#options.reverse ? 'lte' : 'gte']: key } : undefined;
    this.#page = [];
    this.#nextPageEntries = PAGE_ENTRIES.first;
  }

  async #fetch(minEntries: number): Promise<void> {
    if (this.#remaining === undefined) return;
    const { keys, values, reverse } = this.#options;
    const limit = Math.min(Math.max(minEntries, this.#nextPageEntries), PAGE_ENTRIES.max, this.limit - this.count);
    this.#nextPageEntries = 4 * limit;
    for await (const page of (await this.#kv).scan({ ...this.#remaining, limit }).pages()) {
      this.#remaining = { ...this.#range, [reverse ? 'lt' : 'gt']: page.at(-1)?.key.slice() };
      this.#page = page.map(({ key, value }) => [
        keys ? asBuffer(key).subarray(this.#prefix.length) : undefined,
        values ? asBuffer(value) : undefined,
      ]);
      this.#pageIndex = 0;
      return;
    }
    this.#remaining = undefined;
  }
}

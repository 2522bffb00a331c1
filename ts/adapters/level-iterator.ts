import { AbstractIterator } from 'abstract-level';
import { compareBytes } from '../base/bytes.js';
import type { KeyValue, ScanOptions } from '../client/key-value.js';
import { parseRange } from '../client/range.js';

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

type Pair = [key: Uint8Array | undefined, value: Uint8Array | undefined];

/** Pages start small and grow: a caller that seeks often needs few entries, and a sequential reader needs many. */
const PAGE_ENTRIES = { first: 16, max: 4_096 };

/** Wraps `bytes` in a Buffer without copying. */
export function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** Converts a Level range to scan options under `prefix`. In Level, `gte` overrides `gt` and `lte` overrides `lt`. */
export function scanRange(prefix: Uint8Array, range: LevelRange): ScanOptions {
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
  #rest: ScanOptions | undefined;
  #page: Pair[] = [];
  #at = 0;
  #pageEntries = PAGE_ENTRIES.first;

  constructor(db: object, options: IteratorOptions, kv: Promise<KeyValue>, prefix: Uint8Array) {
    super(db, options);
    this.#kv = kv;
    this.#prefix = prefix;
    this.#options = options;
    this.#range = { ...scanRange(prefix, options), keysOnly: !options.values };
    this.#rest = this.#range;
  }

  protected async _next(): Promise<Pair | undefined> {
    if (this.#at >= this.#page.length) await this.#fetch(1);
    return this.#page[this.#at++];
  }

  protected async _nextv(size: number): Promise<Pair[]> {
    if (this.#at >= this.#page.length) await this.#fetch(size);
    const pairs = this.#page.slice(this.#at, this.#at + size);
    this.#at += pairs.length;
    return pairs;
  }

  /** Moves to `target`. A target outside the iterator's range ends the iteration. */
  protected _seek(target: Uint8Array): void {
    const key = Buffer.concat([this.#prefix, target]);
    const { first, end } = parseRange(this.#range);
    const isWithin = compareBytes(first, key) <= 0 && (end.length === 0 || compareBytes(key, end) < 0);
    this.#rest = isWithin ? { ...this.#range, [this.#options.reverse ? 'lte' : 'gte']: key } : undefined;
    this.#page = [];
    this.#pageEntries = PAGE_ENTRIES.first;
  }

  async #fetch(wanted: number): Promise<void> {
    if (this.#rest === undefined) return;
    const { keys, values, reverse } = this.#options;
    const limit = Math.min(Math.max(wanted, this.#pageEntries), PAGE_ENTRIES.max, this.limit - this.count);
    this.#pageEntries = 4 * limit;
    for await (const page of (await this.#kv).scan({ ...this.#rest, limit }).pages()) {
      this.#rest = { ...this.#range, [reverse ? 'lt' : 'gt']: page.at(-1)?.key.slice() };
      this.#page = page.map(({ key, value }) => [
        keys ? bufferOf(key).subarray(this.#prefix.length) : undefined,
        values ? bufferOf(value) : undefined,
      ]);
      this.#at = 0;
      return;
    }
    this.#rest = undefined;
  }
}

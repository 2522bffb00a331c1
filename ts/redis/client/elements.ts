// Reads a collection of any size in bounded steps. It works on eraft (query.ts) and on a real Redis.
// docs/how-to/operate/import-export.md specifies the elements of each type.
import { types } from 'node:util';
import { type Bytes, equalBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { formatKey } from '../../base/format-key.js';
import { MiB } from '../../base/limits.js';
import { groupsOf } from '../../base/objects.js';
import type { CollectionType, RedisWord } from '../../client/key-value.js';

/** One element of a collection, such as a field and its value. */
export type Element = readonly Bytes[];

export interface CollectionSource {
  readonly key: Uint8Array;
  readonly collection: CollectionType;
  /** Runs a command, and returns its RESP2 reply with strings as bytes. */
  call(name: string, ...args: RedisWord[]): Promise<unknown>;
  /** Yields the elements of a stream other than its entries. */
  readStreamState(): AsyncIterable<readonly Element[]>;
}

/** The result of one read. It is unrelated to the pages in which a shard stores a collection. */
export interface ElementPage {
  readonly elements: readonly Element[];
  /** Undefined after the last page. */
  readonly cursor: string | undefined;
  /** If the cursor is a rank, the item or member that has this rank. */
  readonly nextItem?: Bytes | undefined;
}

const LENGTH_COMMANDS = { hash: 'hlen', list: 'llen', set: 'scard', zset: 'zcard', stream: 'xlen' };
/** How many elements `readAll` requests at first, and at most. It adapts the number to `PAGE_BYTES_TARGET`. */
const PAGE_ELEMENTS = { first: 32, max: 2_000 };
const PAGE_BYTES_TARGET = 1 * MiB;
/** A page that does not fit into a reply is requested again with its count divided by this. */
const RETRY_DIVISOR = 4;

export const textOf = (word: unknown): string =>
  types.isUint8Array(word) ? Buffer.from(word).toString() : String(word);

export const elementBytes = (element: Element): number =>
  element.reduce((sum, word) => sum + Buffer.byteLength(word), 0);

const isTooLarge = (error: unknown): boolean => EraftError.is(error) && error.code === 'ERAFT_FRAME_TOO_LARGE';

export async function readLength(source: CollectionSource): Promise<number> {
  return (await source.call(LENGTH_COMMANDS[source.collection], source.key)) as number;
}

/** Reads about `count` elements, or fewer if they do not fit into one reply. Of a stream, it reads only entries. */
export async function readPage(
  source: CollectionSource,
  cursor: string | undefined,
  count: number,
): Promise<ElementPage> {
  try {
    if (source.collection === 'stream') return await readEntries(source, cursor, count);
    if (source.collection === 'hash' || source.collection === 'set') return await readByCursor(source, cursor, count);
    return await readByRank(source, Number(cursor ?? 0), count);
  } catch (error) {
    if (count === 1 || !isTooLarge(error)) throw error;
    return await readPage(source, cursor, Math.ceil(count / RETRY_DIVISOR));
  }
}

/** Yields everything that is needed to recreate the collection. */
export async function* readAll(source: CollectionSource): AsyncGenerator<readonly Element[]> {
  let cursor: string | undefined;
  let nextItem: Bytes | undefined;
  let count = PAGE_ELEMENTS.first;
  do {
    const page: ElementPage = await readPage(source, cursor, count);
    if (nextItem !== undefined) assertStartsWith(source, page, nextItem);
    yield page.elements;
    // Starting at 1 avoids a division by zero. An empty page leaves the count unchanged.
    const bytes = page.elements.reduce((sum, element) => sum + elementBytes(element), 1);
    count = Math.min(PAGE_ELEMENTS.max, Math.ceil((PAGE_BYTES_TARGET * page.elements.length) / bytes) || count);
    ({ cursor, nextItem } = page);
  } while (cursor !== undefined);
  if (source.collection === 'stream') yield* source.readStreamState();
}

/**
 * Checks that a page starts where the previous one ended. In a running Redis, a push or pop between two reads shifts
 * the ranks, which would repeat or omit unchanged elements.
 */
function assertStartsWith({ key, collection }: CollectionSource, page: ElementPage, item: Bytes): void {
  const first = page.elements[0]?.[0];
  if (first !== undefined && equalBytes(Buffer.from(first), Buffer.from(item))) return;
  throw new EraftError(
    'ERAFT_CONFLICT',
    `the ${collection} ${formatKey(key)} changed while it was read; stop the applications that write it, and try again`,
  );
}

async function readByCursor(source: CollectionSource, cursor: string | undefined, count: number): Promise<ElementPage> {
  const isHash = source.collection === 'hash';
  const reply = await source.call(isHash ? 'hscan' : 'sscan', source.key, cursor ?? 0, 'count', count);
  const [next, words] = reply as [Bytes, Bytes[]];
  return { elements: groupsOf(words, isHash ? 2 : 1), cursor: textOf(next) === '0' ? undefined : textOf(next) };
}

async function readByRank(source: CollectionSource, first: number, count: number): Promise<ElementPage> {
  // One more element shows whether another page follows.
  const range = [source.key, first, first + count];
  const elements =
    source.collection === 'list'
      ? groupsOf((await source.call('lrange', ...range)) as Bytes[], 1)
      : groupsOf((await source.call('zrange', ...range, 'withscores')) as Bytes[], 2);
  const next = elements[count];
  return { elements: elements.slice(0, count), cursor: next && String(first + count), nextItem: next?.[0] };
}

async function readEntries(source: CollectionSource, cursor: string | undefined, count: number): Promise<ElementPage> {
  const reply = await source.call('xrange', source.key, cursor ?? '-', '+', 'count', count + 1);
  const entries = reply as [id: Bytes, fields: Bytes[]][];
  const next = entries[count];
  return {
    elements: entries.slice(0, count).map(([id, fields]) => ['entry', id, ...fields]),
    cursor: next && textOf(next[0]),
  };
}

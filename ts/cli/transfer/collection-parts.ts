// Divides a collection into parts, validates them and writes them, for export, import and restore.
import type { Bytes } from '../../base/bytes.js';
import { KiB, LIMITS } from '../../base/limits.js';
import type { CollectionType, KeyValue, RedisWord } from '../../client/key-value.js';
import type { RedisCommands } from '../../redis/client/commands.js';
import { type CollectionSource, type Element, elementBytes, readAll, textOf } from '../../redis/client/elements.js';
import { type CollectionKey, querySource } from '../../redis/client/query.js';

export interface CollectionPart {
  readonly key: Bytes;
  readonly collection: CollectionType;
  /** The index of the part. Part 0 replaces the key. */
  readonly part: number;
  /** True unless this is the last part. */
  readonly more: boolean;
  readonly elements: readonly Element[];
  /** In an import, only the last part has it, so that a key cannot expire between two parts. */
  readonly ttlMs?: number | undefined;
}

export type CollectionWriter = Pick<RedisCommands, 'update'>;

/** The number of collections that are read concurrently, because each takes at least one round trip. */
export const CONCURRENT_COLLECTIONS = 16;
export const PART_ELEMENTS_MAX = 1_000;
const PART_BYTES = 256 * KiB;
/** The allowance for encoding the length of each word in a request. */
const WORD_OVERHEAD_BYTES = 4;
/**
 * The largest element that an import accepts, by its source. A shard accepts an element that fits into a page, which is
 * 16 KiB larger than the largest value. The limit for Redis is below that size, so that the import detects an oversized
 * element before a shard refuses it. The limit for a file is above that size, so that every export can be imported.
 */
const ELEMENT_BYTES_MAX = { redis: LIMITS.valueBytesMax + 8 * KiB, file: LIMITS.valueBytesMax + 17 * KiB };
const ADD_COMMANDS = { hash: 'hset', list: 'rpush', set: 'sadd', zset: 'zadd' };
/** The possible numbers of words in a stream's elements other than entries. */
const STREAM_WORD_COUNTS = new Map(Object.entries({ state: [2, 4], group: [3, 4], consumer: [3], pending: [6] }));

/** Like `readParts`, for a collection in eraft. */
export function readStoredParts(store: Pick<KeyValue, 'scan'>, key: CollectionKey, ttlMs?: number) {
  return readParts(querySource(store, key), ttlMs);
}

/** Reads a collection and divides it into parts, of which there is at least one. The last one gets `ttlMs`. */
export async function* readParts(source: CollectionSource, ttlMs?: number): AsyncGenerator<CollectionPart, void> {
  const { key, collection } = source;
  let part = 0;
  let bytes = 0;
  let elements: Element[] = [];
  for await (const page of readAll(source)) {
    for (const element of page) {
      // The cost budget of a write counts the key for each row that it touches, so a long key needs smaller parts.
      const size = key.length + elementBytes(element) + WORD_OVERHEAD_BYTES * element.length;
      if (elements.length === PART_ELEMENTS_MAX || (bytes > 0 && bytes + size > PART_BYTES)) {
        yield { key, collection, part: part++, more: true, elements };
        bytes = 0;
        elements = [];
      }
      elements.push(element);
      bytes += size;
    }
  }
  yield { key, collection, part, more: false, elements, ttlMs };
}

/** Yields the items of all generators in order, but starts several generators ahead of time. */
export async function* concatenate<T>(generators: readonly AsyncGenerator<T, void>[]): AsyncGenerator<T, void> {
  for (let i = 0; i < generators.length; i += CONCURRENT_COLLECTIONS) {
    const window = generators.slice(i, i + CONCURRENT_COLLECTIONS);
    for (const [first, rest] of await Promise.all(window.map(async (each) => [await each.next(), each] as const))) {
      if (!first.done) yield first.value;
      yield* rest;
    }
  }
}

/** Names what prevents eraft from storing these elements, if anything does. */
export function findElementProblem(
  { collection, elements }: CollectionPart,
  source: keyof typeof ELEMENT_BYTES_MAX,
): string | undefined {
  if (!elements.every((element) => hasValidShape(collection, element))) return `a malformed element of a ${collection}`;
  const isTooLarge = (element: Element) => elementBytes(element) > ELEMENT_BYTES_MAX[source];
  return elements.some(isTooLarge) ? `an element of more than ${LIMITS.valueBytesMax} bytes` : undefined;
}

function hasValidShape(collection: CollectionType, element: Element): boolean {
  const { length } = element;
  if (collection !== 'stream') return length === (collection === 'list' || collection === 'set' ? 1 : 2);
  const kind = textOf(element[0]);
  // An entry has its kind and its id, and then at least one field with its value.
  return kind === 'entry' ? length >= 4 && length % 2 === 0 : STREAM_WORD_COUNTS.get(kind)?.includes(length) === true;
}

/**
 * Writes one part, and returns the key's new WATCH stamp. If `stamp` is given and the key has changed since that
 * stamp, writes nothing and returns undefined.
 */
export function writePart(
  writer: CollectionWriter,
  { key, collection, part, elements, ttlMs }: CollectionPart,
  stamp?: Buffer,
): Promise<Buffer | undefined> {
  const commands: RedisWord[][] = part === 0 ? [['del', key]] : [];
  if (collection === 'stream') {
    // Only XGROUP can create a stream without adding an entry. Its group is destroyed again at once.
    if (part === 0 && elements.length > 0)
      commands.push(['xgroup', 'create', key, 'g', 0, 'mkstream'], ['xgroup', 'destroy', key, 'g']);
    commands.push(...elements.map((element) => streamCommand(key, element)));
  } else if (elements.length > 0) {
    // An element has its member first, but ZADD takes the score first.
    const words = elements.flatMap((element) => (collection === 'zset' ? element.toReversed() : element));
    commands.push([ADD_COMMANDS[collection], key, ...words]);
  }
  if (ttlMs !== undefined) commands.push(['pexpire', key, ttlMs]);
  return writer.update(Buffer.from(key), commands, stamp);
}

function streamCommand(key: Bytes, [kind, ...words]: Element): RedisWord[] {
  const option = (name: string, word: Bytes | undefined) => (word === undefined ? [] : [name, word]);
  switch (textOf(kind)) {
    case 'entry':
      return ['xadd', key, ...words];
    case 'state':
      return [
        'xsetid',
        key,
        ...words.slice(0, 1),
        ...option('entriesadded', words[1]),
        ...option('maxdeletedid', words[2]),
      ];
    case 'group':
      return ['xgroup', 'create', key, ...words.slice(0, 2), ...option('entriesread', words[2])];
    case 'consumer':
      return ['xgroup', 'createconsumer', key, ...words];
    default:
      return ['xsetpending', key, ...words];
  }
}

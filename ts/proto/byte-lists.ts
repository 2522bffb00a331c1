// Codec for lists of byte strings, in which each item has a u32 length. An ACL scope and the value of a `redis` command
// consist of such lists (proto/command.fbs).
import { putU32, u32At } from './integers.js';

type List = readonly Uint8Array[];

const LENGTH_BYTES = 4;
/** Up to this length, a loop copies faster than `TypedArray.set`. */
const SHORT_ITEM_BYTES_MAX = 8;

/** Returns the encoded size of `lists`. */
export function listsBytes(lists: readonly List[]): number {
  let bytes = LENGTH_BYTES * lists.length;
  for (const list of lists) for (const item of list) bytes += LENGTH_BYTES + item.length;
  return bytes;
}

/** Writes encoded lists directly into the output, so that their items need no arrays of their own. */
export interface ListSource {
  readonly listsBytesMax: number;
  /** May use all of `listsBytesMax`. Returns the offset after the lists. */
  writeLists(out: Buffer, offset: number): number;
}

/**
 * Encodes a list of lists, followed by the lists that `rest` writes.
 *
 * @param scratch - A buffer to use instead of allocating, if it is large enough.
 */
export function encodeLists(lists: readonly List[], rest?: ListSource, scratch?: Buffer): Buffer {
  const bytesMax = listsBytes(lists) + (rest?.listsBytesMax ?? 0);
  const out = scratch !== undefined && bytesMax <= scratch.length ? scratch : Buffer.allocUnsafe(bytesMax);
  let offset = 0;
  for (const list of lists) {
    const start = offset;
    offset += LENGTH_BYTES;
    for (const item of list) {
      const { length } = item;
      putU32(out, offset, length);
      offset += LENGTH_BYTES;
      if (length > SHORT_ITEM_BYTES_MAX) out.set(item, offset);
      else for (let i = 0; i < length; i++) out[offset + i] = item[i] ?? 0;
      offset += length;
    }
    putU32(out, start, offset - start - LENGTH_BYTES);
  }
  const end = rest?.writeLists(out, offset) ?? offset;
  return end === out.length ? out : out.subarray(0, end);
}

/** Yields the items of an encoded list. The last one is truncated if the list is malformed. */
export function* listItems(list: Uint8Array): Generator<Uint8Array, void> {
  for (let offset = 0; offset + LENGTH_BYTES <= list.length; offset += LENGTH_BYTES + u32At(list, offset))
    yield list.subarray(offset + LENGTH_BYTES, offset + LENGTH_BYTES + u32At(list, offset));
}

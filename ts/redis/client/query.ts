// Reads a collection through scans of its key that carry a Redis command (native/core/src/store/redis/query.rs). Unlike
// `kv.redis`, these bypass the Raft log, and can read a snapshot.
import { EraftError } from '../../base/errors.js';
import { formatKey } from '../../base/format-key.js';
import type { CollectionType, KeyValue, ReadOptions } from '../../client/key-value.js';
import { QUERY } from '../../client/reads/scan-options.js';
import { encodeLists } from '../../proto/byte-lists.js';
import { decodeQueryResult } from '../../proto/scan-frames.js';
import type { CollectionSource, Element } from './elements.js';
import { decodeReply, encodeWord } from './encoding.js';

/** This many elements fit into one reply, even if their groups and consumers have the longest names. */
const STATE_PAGE_ELEMENTS = 256;

export interface CollectionKey {
  readonly key: Uint8Array;
  readonly collection: CollectionType;
  /** Default: any revision. */
  readonly revision?: number;
}

/**
 * Returns a reader of one collection. Its calls reject with ERAFT_CONFLICT once the key has another type or revision.
 */
export function querySource(
  store: Pick<KeyValue, 'scan'>,
  { key, collection, revision }: CollectionKey,
  options?: ReadOptions,
): CollectionSource {
  const call: CollectionSource['call'] = async (...words) => {
    // A query is a single list of words, so drop the u32 length that `encodeLists` puts before each list.
    const query = { [QUERY]: encodeLists([words.map(encodeWord)]).subarray(4) };
    const [entry] = (await store.scan({ ...options, ...query, gte: key, lte: key }).page()).entries;
    if (entry?.collection !== collection || entry.revision !== (revision ?? entry.revision))
      throw new EraftError('ERAFT_CONFLICT', `the key ${formatKey(key)} changed while it was read; read it again`);
    const result = decodeQueryResult(entry.value);
    const failure = (code: EraftError['code'], reason: string): EraftError =>
      new EraftError(code, `cannot read the ${collection} ${formatKey(key)}: ${reason}`);
    if (result.type === 'tooLarge')
      throw failure('ERAFT_FRAME_TOO_LARGE', 'the elements do not fit into one reply; request fewer');
    const reply = decodeReply(Buffer.from(result.reply), /* asBytes */ true);
    if (reply instanceof Error) throw failure('ERAFT_BAD_REQUEST', reply.message);
    return reply;
  };
  async function* readStreamState(): AsyncGenerator<Element[]> {
    for (let first = 0; ; first += STATE_PAGE_ELEMENTS) {
      // Each page starts with the element `state`.
      const page = (await call('xstate', key, first, STATE_PAGE_ELEMENTS)) as Element[];
      yield first === 0 ? page : page.slice(1);
      if (page.length <= STATE_PAGE_ELEMENTS) return;
    }
  }
  return { key, collection, call, readStreamState };
}

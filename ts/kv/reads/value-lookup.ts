// Synchronous reads of one key, for the node's own thread and for others (ts/threads).
import type { Bytes, OwnedBytes } from '../../base/bytes.js';
import { LIMITS } from '../../base/limits.js';
import { readU64 } from '../../proto/table-reader.js';
import { CACHED_HEADER_BYTES, type KvStateMachine, type Lookup } from '../../storage/index.js';

/** The fields of the header that precedes a value (see `CACHED_HEADER_BYTES`). */
const REVISION_OFFSET = 0;
const EXPIRES_AT_OFFSET = 8;

/** How a read gets the latest committed writes: under the group's lease, on its only voter, or not at all. */
export type Freshness =
  | { readonly kind: 'leased' }
  | { readonly kind: 'soleVoter'; readonly commitIndex: number; readonly dueCutoff: number | undefined }
  | { readonly kind: 'stale' };
export const LEASED: Freshness = { kind: 'leased' };
export const STALE: Freshness = { kind: 'stale' };

/** The key's value; undefined if the key does not exist; or null on a cache miss, which requires an ordinary read. */
export type CachedValue = OwnedBytes | undefined | null;

export type ValueSource = Pick<KvStateMachine, 'getCached' | 'getLeased'>;

/** Reads single values from the state machine's memory, through reusable buffers. */
export class ValueLookup {
  readonly #stateMachine: ValueSource;
  /** Holds the encoded key. Each character of a JavaScript string takes at most three bytes of UTF-8. */
  readonly #keyBuffer = Buffer.allocUnsafeSlow(3 * LIMITS.keyBytesMax);
  /** Views of the start of `#keyBuffer`, by length. */
  readonly #keyViews: Uint8Array[] = [];
  #key: Uint8Array = new Uint8Array(0);
  #valueBuffer = new Uint8Array(256);

  constructor(stateMachine: ValueSource) {
    this.#stateMachine = stateMachine;
  }

  /** The revision of the value that `read` has just returned. */
  get revision(): number {
    return readU64(this.#valueBuffer, REVISION_OFFSET);
  }

  /** The log time at which the value that `read` has just returned expires, if it does. */
  get expiresAt(): number | undefined {
    return readU64(this.#valueBuffer, EXPIRES_AT_OFFSET) || undefined;
  }

  /** Selects the key to read. Returns false if it is empty or too long. */
  #setKey(key: Bytes): boolean {
    if (key.length === 0 || key.length > LIMITS.keyBytesMax) return false;
    let { length } = key;
    if (typeof key === 'string') length = this.#keyBuffer.write(key);
    else this.#keyBuffer.set(key);
    if (length > LIMITS.keyBytesMax) return false;
    this.#keyViews[length] ??= new Uint8Array(this.#keyBuffer.buffer, 0, length);
    this.#key = this.#keyViews[length] as Uint8Array;
    return true;
  }

  /**
   * Returns a key with one character per byte, as the shard map stores its boundaries, or undefined if it is invalid.
   */
  toLatin1(key: Bytes): string | undefined {
    return this.#setKey(key) ? this.#keyBuffer.toString('latin1', 0, this.#key.length) : undefined;
  }

  read(group: number, key: Bytes, freshness: Freshness): CachedValue {
    if (!this.#setKey(key)) return null;
    let lookup = this.#readIntoBuffer(group, freshness);
    if (lookup.kind === 'tooSmall') {
      this.#valueBuffer = new Uint8Array(lookup.bytesNeeded);
      lookup = this.#readIntoBuffer(group, freshness);
    }
    if (lookup.kind === 'written') return this.#valueBuffer.slice(CACHED_HEADER_BYTES, lookup.bytes);
    return lookup.kind === 'absent' ? undefined : null;
  }

  #readIntoBuffer(group: number, freshness: Freshness): Lookup {
    if (freshness.kind === 'leased') return this.#stateMachine.getLeased(group, this.#key, this.#valueBuffer);
    const dueCutoff = freshness.kind === 'soleVoter' ? freshness.dueCutoff : undefined;
    return this.#stateMachine.getCached(group, this.#key, this.#valueBuffer, dueCutoff);
  }
}

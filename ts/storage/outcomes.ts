// The outcomes of synchronous calls. The addon returns each as one number, `4 * field + tag`, because creating an
// object through Node-API would cost more than the call (native/binding/src/convert.rs). Only this file decodes those
// numbers.

/** The outcome of a call that writes to the caller's buffer. If that is too small, the call has done nothing. */
export type Output =
  | { readonly kind: 'written'; readonly bytes: number }
  | { readonly kind: 'tooSmall'; readonly bytesNeeded: number };

/** The outcome of a read from memory. After a `miss`, the data must be read in the ordinary way. */
export type Lookup = Output | { readonly kind: 'absent' } | { readonly kind: 'miss' };

/** Precedes a value that was read from memory: its revision, and the log time of its expiry or zero, each as a u64. */
export const CACHED_HEADER_BYTES = 16;

/** Whether a linearizable read can be served under a lease. */
export type LeaseCheck =
  /** Reading the applied state is linearizable, now or later, for a request that arrived before the check. */
  | { readonly kind: 'ready' }
  /** The unapplied entry at `index` may change one of the keys. */
  | { readonly kind: 'afterApplying'; readonly index: number }
  /** There is no usable lease, a key is locked or may have expired, or the batch is not a plain read of client keys. */
  | { readonly kind: 'refused' };

const BATCH_KINDS = ['singleShard', 'system', 'crossShard', 'txnStep'] as const;

/** What a valid batch of commands contains. */
export interface VerifiedBatch {
  /** `singleShard` for client keys of one shard, `system` for cluster metadata, `txnStep` for the two-phase commit. */
  readonly kind: (typeof BATCH_KINDS)[number];
  /** The number of revisions that the batch takes. A transaction counts as one command. */
  readonly commandCount: number;
  readonly rangeConditionCount: number;
  readonly deletesRange: boolean;
}

/** From the lowest bit: the kind (2 bits), `deletesRange` (1), `rangeConditionCount` (8) and `commandCount`. */
export function toVerifiedBatch(encoded: number): VerifiedBatch {
  return {
    kind: BATCH_KINDS[(encoded & 3) as 0 | 1 | 2 | 3],
    commandCount: encoded >>> 11,
    rangeConditionCount: (encoded >>> 3) & 0xff,
    deletesRange: (encoded & 4) !== 0,
  };
}

/** The tags of this and the following types number their variants in the order of declaration, from 0. */
export function toOutput(encoded: number): Output {
  const bytes = Math.floor(encoded / 4);
  return encoded % 4 === 0 ? { kind: 'written', bytes } : { kind: 'tooSmall', bytesNeeded: bytes };
}

export function toLookup(encoded: number): Lookup {
  if (encoded % 4 < 2) return toOutput(encoded);
  return encoded % 4 === 2 ? { kind: 'absent' } : { kind: 'miss' };
}

export function toLeaseCheck(encoded: number): LeaseCheck {
  if (encoded % 4 === 1) return { kind: 'afterApplying', index: Math.floor(encoded / 4) };
  return encoded % 4 === 0 ? { kind: 'ready' } : { kind: 'refused' };
}

// The interface between `eraft import` and the files and servers that it reads.
import { createHash } from 'node:crypto';
import type { Bytes } from '../../base/bytes.js';
import type { PutEntry, RangeOptions } from '../../client/key-value.js';
import { UsageError } from '../exit.js';
import type { CollectionPart } from './collection-parts.js';

export interface ImportBatch {
  readonly entries: readonly PutEntry[];
  /** The parts of collections, which are written after `entries`. */
  readonly parts?: readonly CollectionPart[];
  /** The value of `--resume` that continues after this batch. Undefined if the source cannot continue there. */
  readonly position: string | undefined;
}

export interface ImportSource {
  /** The keys of the cluster that the import can write. */
  readonly ranges: readonly RangeOptions[];
  /** Yields batches of bounded size, which may be empty. */
  read(): AsyncIterable<ImportBatch>;
  /** Releases files and connections, also while a read is pending. */
  close(): void;
}

/** The keys that `--prefix` selects. */
export interface PrefixRange {
  readonly prefix: Buffer;
  /** Set for a tuple prefix, which selects only whole elements. */
  readonly lt?: Buffer;
}

export function containsKey({ prefix, lt }: PrefixRange, key: Bytes): boolean {
  if (prefix.length === 0 && lt === undefined) return true;
  const bytes = Buffer.from(key);
  return prefix.equals(bytes.subarray(0, prefix.length)) && (lt === undefined || bytes.compare(lt) < 0);
}

/** Selects the keys of a source to import. */
export interface Selection {
  readonly range: PrefixRange;
  /** The `position` of a batch of an earlier import. */
  readonly resume: string | undefined;
}

export const FINGERPRINT_DIGITS = 8;

/**
 * Returns a short hash of a source and a prefix, with which a `--resume` position begins. It prevents resuming with
 * another source or prefix, which would omit keys.
 */
export function fingerprint(sourceId: string, { prefix, lt }: PrefixRange): string {
  const text = [sourceId, prefix.toString('hex'), lt?.toString('hex')].join('\n');
  return createHash('sha256').update(text).digest('hex').slice(0, FINGERPRINT_DIGITS);
}

export function cannotResume(reason: string): UsageError {
  return new UsageError(
    'cannot resume at this position',
    reason,
    'repeat the import with --overwrite instead of --resume',
  );
}

// The interface between `eraft import` and the files and servers that it reads.
import { createHash } from 'node:crypto';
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

/** Selects the keys of a source to import. */
export interface Selection {
  readonly prefix: Buffer;
  /** The `position` of a batch of an earlier import. */
  readonly resume: string | undefined;
}

export const FINGERPRINT_DIGITS = 8;

/**
 * Returns a short hash of a source and a prefix, with which a `--resume` position begins. It prevents resuming with
 * another source or prefix, which would omit keys.
 */
export function fingerprint(sourceId: string, prefix: Buffer): string {
  return createHash('sha256').update(`${sourceId}\n`).update(prefix).digest('hex').slice(0, FINGERPRINT_DIGITS);
}

export function cannotResume(reason: string): UsageError {
  return new UsageError(
    'cannot resume at this position',
    reason,
    'repeat the import with --overwrite instead of --resume',
  );
}

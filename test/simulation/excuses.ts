// Distinguishes node failures that an injected disk fault explains from those that indicate a bug.
import { EraftError } from '../../ts/base/errors.js';
import type { DiskFault } from '../../ts/storage/index.js';
import type { Replica } from './replica.js';

/** `store` means that store writes or flushes fail. The other faults affect operations on WAL and snapshot files. */
export type Trouble = DiskFault | 'store';

/** The errors with which a node may fail to start while it has an injected disk fault. */
const PASSING: ReadonlySet<string> = new Set(['ERAFT_IO', 'ERAFT_FAILED', 'ERAFT_DISK_FULL']);

/** `snapshot` stands for installing a snapshot or removing a replica, which use both the store and files. */
export type FailedOperation = 'store-write' | 'store-flush' | 'snapshot' | 'other';

/**
 * Classifies a failure of the storage. The native engine reports all of them as ERAFT_FAILED, so only the text tells
 * them apart. expected-failures.test.ts fails if a pattern no longer matches.
 */
export function failedOperation({ message }: Error): FailedOperation {
  if (/cannot write the store of /.test(message)) return 'store-write';
  if (/cannot flush the store/.test(message)) return 'store-flush';
  return /cannot (install the snapshot at|remove the replica of) /.test(message) ? 'snapshot' : 'other';
}

export class Excuses {
  readonly #troubles = new Map<Replica, Set<Trouble>>();

  add(replica: Replica, trouble: Trouble): void {
    const troubles = this.#troubles.get(replica) ?? new Set();
    this.#troubles.set(replica, troubles.add(trouble));
  }

  /** Returns whether the node's disk simulates a power loss, after which it works again only after a crash. */
  needsCrash(replica: Replica): boolean {
    return this.#troubles.get(replica)?.has('power-loss') === true;
  }

  /** Forgets the node's injected faults, because a crash clears them. */
  crashed(replica: Replica): void {
    this.#troubles.delete(replica);
  }

  /** Returns a description of the node's failure if no injected fault explains it, and '' otherwise. */
  judge(replica: Replica): string {
    const { failed } = replica;
    const troubles = this.#troubles.get(replica);
    if (failed === null) return '';
    if (troubles === undefined && !replica.limited) return failed.message;
    if (failed.code !== 'ERAFT_FAILED') return `${failed.code}: ${failed.message}`;
    const store = troubles?.has('store') === true;
    const files = replica.limited || (troubles?.size ?? 0) > Number(store);
    const operation = failedOperation(failed);
    const excused = { 'store-write': store, 'store-flush': store, snapshot: store || files, other: files }[operation];
    return excused ? '' : `${failed.message} (not explained by the injected faults: ${[...(troubles ?? [])].join(', ')})`;
  }

  /** Returns whether an injected fault explains why the node failed to start with `error`. */
  excuse(replica: Replica, error: unknown): boolean {
    if (!this.#troubles.has(replica) && !replica.limited) return false;
    return EraftError.is(error) && PASSING.has(error.code);
  }
}

// Distinguishes node failures that an injected disk fault explains from those that indicate a bug.
import { EraftError } from '../../ts/base/errors.js';
import type { DiskFault } from '../../ts/storage/index.js';
import type { SimulatedNode } from './node.js';

/**
 * `store` means that writes or flushes of the store (RocksDB) fail. A `DiskFault` (I/O error, full disk, short write or
 * power loss) affects operations on WAL and snapshot files.
 */
export type InjectedFault = DiskFault | 'store';

/** The errors with which a node may fail to start while it has an injected disk fault. */
const EXPECTED_OPEN_ERRORS: ReadonlySet<string> = new Set(['ERAFT_IO', 'ERAFT_FAILED', 'ERAFT_DISK_FULL']);

/**
 * `snapshot` stands for installing a snapshot, removing a replica or replacing the store. These use RocksDB as well as
 * WAL or snapshot files. `other` operations use only those files.
 */
export type FailedOperation = 'store-write' | 'store-flush' | 'snapshot' | 'other';

/**
 * Classifies a failure of the storage. The storage engine reports every failure as ERAFT_FAILED, so only the message
 * tells them apart. expected-failures.test.ts checks these patterns against the engine's real messages.
 */
export function failedOperation({ message }: Error): FailedOperation {
  if (/cannot write the store of /.test(message)) return 'store-write';
  if (/cannot flush the store/.test(message)) return 'store-flush';
  return /cannot (install the snapshot at |remove the replica of |replace the damaged store)/.test(message)
    ? 'snapshot'
    : 'other';
}

export class ExpectedFailures {
  readonly #faults = new Map<SimulatedNode, Set<InjectedFault>>();

  add(node: SimulatedNode, fault: InjectedFault): void {
    const faults = this.#faults.get(node) ?? new Set();
    this.#faults.set(node, faults.add(fault));
  }

  /** Returns whether a power loss was injected into the node's disk. The disk then fails until the node is crashed. */
  needsCrash(node: SimulatedNode): boolean {
    return this.#faults.get(node)?.has('power-loss') === true;
  }

  /** Forgets the node's injected faults, because a crash clears them. */
  onCrashed(node: SimulatedNode): void {
    this.#faults.delete(node);
  }

  /**
   * Returns '' if the node has not failed, or if an injected fault explains its failure. Otherwise describes the
   * failure.
   */
  checkFailure(node: SimulatedNode): string {
    const { failure } = node;
    const faults = this.#faults.get(node);
    // NoFalseLogLoss checks the cause of ERAFT_LOG_LOST.
    if (failure === null || failure.code === 'ERAFT_LOG_LOST') return '';
    // A full disk (`isCapacityLimited`) is an injected fault too, but is not listed in `#faults`.
    if (faults === undefined && !node.isCapacityLimited) return failure.message;
    if (failure.code !== 'ERAFT_FAILED') return `${failure.code}: ${failure.message}`;
    const hasStoreFault = faults?.has('store') === true;
    const hasFileFault = node.isCapacityLimited || [...(faults ?? [])].some((fault) => fault !== 'store');
    const operation = failedOperation(failure);
    const isExpected = {
      'store-write': hasStoreFault,
      'store-flush': hasStoreFault,
      snapshot: hasStoreFault || hasFileFault,
      other: hasFileFault,
    }[operation];
    return isExpected
      ? ''
      : `${failure.message} (not explained by the injected faults: ${[...(faults ?? [])].join(', ')})`;
  }

  /** Returns whether an injected fault explains why the node failed to start with `error`. */
  isExpectedOpenError(node: SimulatedNode, error: unknown): boolean {
    if (!this.#faults.has(node) && !node.isCapacityLimited) return false;
    return EraftError.is(error) && EXPECTED_OPEN_ERRORS.has(error.code);
  }
}

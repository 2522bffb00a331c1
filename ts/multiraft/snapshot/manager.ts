import { EraftError, type ErrorCode } from '../../base/errors.js';
import { DEBUG_ASSERTIONS, invariant } from '../../base/invariant.js';
import type { SnapshotFrame } from '../../proto/snapshot-frames.js';
import type { SnapshotHeader } from '../../proto/snapshot-header.js';
import type { SnapshotReadError } from '../../proto/status.js';
import type { ReplicaId, SnapshotMessage } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { SnapshotPosition } from '../../raft/ready.js';
import type { Applier } from '../log/applier.js';
import { SnapshotReceiver, type SnapshotReceiverOptions } from './receiver.js';
import { type NodeSnapshotOptions, SnapshotSender, type SnapshotSenderOptions } from './sender.js';
import type { SnapshotStreams } from './streams.js';

/**
 * An installation that fails with one of these errors has changed nothing. Any other error means that the whole storage
 * engine has failed.
 */
const RECOVERABLE_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'ERAFT_BAD_REQUEST',
  'ERAFT_DATA_DAMAGED',
  'ERAFT_DISK_FULL',
  'ERAFT_IO',
  'ERAFT_OVERLOADED',
  'ERAFT_SNAPSHOT_LOST',
]);

export interface SnapshotManagerOptions extends NodeSnapshotOptions {
  /** Stops the node after a fatal error. */
  readonly fail: (error: EraftError) => void;
}

/** The replica whose snapshots are managed. */
export interface SnapshotTarget
  extends Pick<SnapshotSenderOptions, 'requestedIndex'>,
    Pick<SnapshotReceiverOptions, 'isStoreDamaged' | 'restoreIndexMin'> {
  /** The id of the replica's Raft group. */
  readonly group: number;
  readonly raft: RaftNode;
  readonly applier: Applier;
  /** Returns the log index of the current configuration. */
  readonly confIndex: () => number;
  /** Returns whether the local replica is quarantined, so that its data must not reach another replica. */
  readonly isQuarantined: () => boolean;
  /**
   * Takes the encoded Raft configuration `conf` of a snapshot, and returns the configuration to save when installing
   * it. The result adds details about the members that this node knows and the snapshot lacks.
   */
  readonly confForSnapshot: (conf: Uint8Array | undefined) => Uint8Array;
  /** Called after a snapshot has replaced the state machine and the log, and `conf` was saved with it. */
  readonly onInstalled: (header: SnapshotHeader, conf: Uint8Array) => void;
}

/** Sends, receives and installs the snapshots of one replica. */
export class SnapshotManager {
  readonly #sender: SnapshotSender;
  readonly #receiver: SnapshotReceiver;
  readonly streams: SnapshotStreams;
  readonly #target: SnapshotTarget;
  readonly #options: SnapshotManagerOptions;
  #pendingInstall: SnapshotPosition | null = null; // starts once the applier's batches in progress have finished
  #stopped = false;

  constructor(target: SnapshotTarget, options: SnapshotManagerOptions) {
    this.#target = target;
    this.#options = options;
    this.streams = options.streams;
    this.#sender = new SnapshotSender({ ...options, ...target });
    this.#receiver = new SnapshotReceiver({ ...options, ...target });
  }

  /** The log must keep the entries after this index, for followers that are recovering from a snapshot. */
  get retainAfterIndex(): number {
    return this.#sender.retainAfterIndex;
  }

  /** The factor by which the log may exceed its size limit to honour `retainAfterIndex`. */
  get logLimitFactor(): number {
    return this.#sender.logRetention.logLimitFactor;
  }

  get isSending(): boolean {
    return this.#sender.isBusy;
  }

  /** True while a snapshot is being sent, received or installed. */
  get isBusy(): boolean {
    return this.#sender.isBusy || this.#receiver.isBusy || this.#target.raft.installing;
  }

  get hasRecoveringFollower(): boolean {
    return this.#sender.hasRecoveringFollower;
  }

  get statusNote(): string | undefined {
    return this.#receiver.statusNote;
  }

  get readError(): SnapshotReadError | undefined {
    return this.#sender.readError;
  }

  /** True if the replica still needs a snapshot for which its disk had no space. */
  get lacksSpace(): boolean {
    return (this.#receiver.indexWithoutSpace ?? 0) > this.#target.raft.commit;
  }

  cannotSendTo(member: ReplicaId): boolean {
    return this.#sender.cannotSendTo(member);
  }

  sendTo(follower: ReplicaId): void {
    this.#sender.enqueue(follower);
  }

  /** Like `sendTo`, for a request that is repeated, and so must not restart the transfer. */
  sendOnRequest(member: ReplicaId): void {
    if (!this.#sender.isSendingTo(member)) this.#sender.enqueue(member);
  }

  onDisconnected(nodeId: number): void {
    this.#sender.onDisconnected(nodeId);
  }

  /**
   * @param from - The sender's node id.
   * @param tail - The chunk's bytes, if the frame is a chunk.
   */
  onFrame(from: number, frame: SnapshotFrame, tail: Uint8Array): void {
    if ('offer' in frame) this.#receiver.onOffer(from, frame.offer);
    else if ('chunk' in frame) this.#receiver.onChunk(from, frame.chunk, tail);
    else this.#sender.onResponse(from, frame.ack);
  }

  /**
   * Returns whether the snapshot message may be passed to `RaftNode.step`, which is only once the whole snapshot has
   * arrived.
   */
  mayStep(message: SnapshotMessage): boolean {
    return this.#receiver.mayStep(message);
  }

  /**
   * Schedules the installation that a `Ready` has requested.
   *
   * SAFETY: the store is replaced while apply batches may be in progress.
   * Claim:   no entry is applied between the start and the end of the installation.
   * Why:     the Raft core allows no further entries from now on, the paused applier starts no batch, and the
   *          installation starts only after the running batches have finished.
   * Assumes: the storage engine also blocks applies (native/core/src/engine/snapshots/install.rs).
   * Tested:  test/unit/multiraft/snapshot-manager.test.ts
   */
  install(position: SnapshotPosition): void {
    invariant(this.#pendingInstall === null, 'installations must not overlap: index', position.index);
    this.#target.applier.pause();
    this.#pendingInstall = position;
  }

  /** Advances the pending installation and all transfers. Called in each control turn of the replica. */
  advance(): void {
    const position = this.#pendingInstall;
    // A damaged store may never finish its batches. It refuses the installation.
    if (position !== null && (this.#target.applier.pendingBatches === 0 || this.#target.isStoreDamaged())) {
      this.#pendingInstall = null;
      this.#startInstall(position);
    }
    this.#sender.advance();
    this.#receiver.discardObsolete();
    const { restorable } = this.#receiver;
    if (restorable !== null) this.#target.raft.restoreState(restorable);
  }

  /** Stops all transfers. The other nodes are not notified, so their side of each transfer times out. */
  stop(): void {
    this.#stopped = true;
    this.#sender.stop();
    this.#receiver.discard();
  }

  #startInstall(position: SnapshotPosition): void {
    const header = this.#receiver.findComplete(position);
    if (header === null) {
      this.#onInstallFailed(position, new EraftError('ERAFT_SNAPSHOT_LOST', 'the received snapshot no longer exists'));
      return;
    }
    this.#options.logger.info('installing a snapshot', { group: this.#target.group, index: position.index });
    const conf = this.#target.confForSnapshot(header.conf);
    this.streams.install(position, conf, (error, _) => {
      if (this.#stopped) return;
      if (error !== null) {
        this.#onInstallFailed(position, error);
        return;
      }
      if (DEBUG_ASSERTIONS)
        invariant(
          this.#target.applier.isPaused,
          'no entry may be applied during an installation: index',
          position.index,
        );
      this.#options.snapshotTraffic.installed += 1;
      this.#receiver.discard();
      this.#options.logger.info('installed a snapshot', { group: this.#target.group, index: position.index });
      this.#target.onInstalled(header, conf);
    });
  }

  #onInstallFailed(position: SnapshotPosition, error: EraftError): void {
    if (!RECOVERABLE_ERRORS.has(error.code)) {
      this.#options.fail(error);
      return;
    }
    this.#options.logger.warn('cannot install a snapshot; the data is unchanged', { index: position.index, error });
    this.#receiver.onInstallFailed();
    this.#target.applier.resume();
    this.#target.raft.onInstallFailed(position.index);
  }
}

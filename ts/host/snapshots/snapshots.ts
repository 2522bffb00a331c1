import type { Clock, Random } from '../../base/clock.js';
import { EraftError, type ErrorCode } from '../../base/errors.js';
import type { Logger } from '../../base/logger.js';
import type { SnapshotFrame } from '../../proto/snapshot-frames.js';
import type { SnapshotMessage } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { SnapshotPoint } from '../../raft/ready.js';
import type { Network } from '../../transport/network.js';
import type { Applier } from '../log/applier.js';
import type { ReplicaLimits } from '../options.js';
import type { Done, SnapshotFiles, SnapshotInfo } from './files.js';
import { SnapshotReceiver } from './receiver.js';
import { SnapshotSender } from './sender.js';
import type { SnapshotTraffic } from './traffic.js';

/** The delay before a failed snapshot creation is retried. */
const RETRY_MS = 1_000;

/**
 * An installation that fails with one of these errors has changed nothing. Any other error has failed the storage
 * engine.
 */
const HARMLESS: ReadonlySet<ErrorCode> = new Set([
  'ERAFT_BAD_REQUEST',
  'ERAFT_DATA_DAMAGED',
  'ERAFT_DATA_MISMATCH',
  'ERAFT_DATA_VERSION',
  'ERAFT_DISK_FULL',
  'ERAFT_IO',
  'ERAFT_OVERLOADED',
  'ERAFT_SNAPSHOT_LOST',
]);

export interface SnapshotsOptions {
  readonly group: number;
  readonly node: RaftNode;
  readonly applier: Applier;
  readonly files: SnapshotFiles;
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly limits: ReplicaLimits;
  readonly traffic: SnapshotTraffic;
  readonly sent: () => void;
  readonly fail: (error: EraftError) => void;
  /** Returns the log index of the current configuration. */
  readonly confIndex: () => number;
  /** Returns the encoded configuration to persist when a snapshot that contains `conf` is installed. */
  readonly noting: (conf: Uint8Array) => Uint8Array;
  /** Called after a snapshot has replaced the state machine and the log, and `conf` was saved with it. */
  readonly onInstalled: (info: SnapshotInfo, conf: Uint8Array) => void;
}

/** Snapshot metrics: the replica's latest snapshot, and the totals of all replicas since the process started. */
export interface SnapshotCounts {
  readonly snapshotIndex: number;
  readonly snapshotBytes: number;
  readonly snapshotStreams: number;
  readonly snapshotInstalling: 0 | 1;
  readonly snapshotsMade: number;
  readonly snapshotsSent: number;
  readonly snapshotsInstalled: number;
  readonly snapshotSentBytes: number;
  readonly snapshotReceivedBytes: number;
}

/** A pending request for a snapshot at `minIndex` or later. */
interface Waiting {
  readonly from: number;
  readonly done: Done<SnapshotInfo>;
}

/** Creates, sends, receives and installs the snapshots of one replica. */
export class Snapshots {
  readonly sender: SnapshotSender;
  readonly receiver: SnapshotReceiver;
  readonly files: SnapshotFiles;
  readonly #o: SnapshotsOptions;
  #making = false;
  #makingFrom = Number.POSITIVE_INFINITY; // a lower bound for the index of the snapshot being created
  #makeNotBefore = Number.NEGATIVE_INFINITY;
  #waiting: Waiting[] = [];
  #install: SnapshotPoint | null = null; // waits for the running apply batches to finish
  #stopped = false;

  constructor(options: SnapshotsOptions) {
    this.#o = options;
    this.files = options.files;
    this.sender = new SnapshotSender({ ...options, want: () => this.#want() });
    this.receiver = new SnapshotReceiver(options);
  }

  /** The most recently created or received snapshot, or null if there is none. */
  get latest(): SnapshotInfo | null {
    return this.files.latest();
  }

  /** @param latest - The latest snapshot. Null if there is none, or if the storage engine is no longer available. */
  counts(latest: SnapshotInfo | null): Omit<SnapshotCounts, 'snapshotInstalling'> {
    const { traffic } = this.#o;
    return {
      snapshotIndex: latest?.index ?? 0,
      snapshotBytes: latest?.bytes ?? 0,
      snapshotStreams: traffic.streams,
      snapshotsMade: traffic.made,
      snapshotsSent: traffic.sent,
      snapshotsInstalled: traffic.installed,
      snapshotSentBytes: traffic.sentBytes,
      snapshotReceivedBytes: traffic.receivedBytes,
    };
  }

  /**
   * The entries after this index are needed by followers that receive a snapshot, or that wait for the one being
   * created.
   */
  get keepsLogFrom(): number {
    return Math.min(this.#makingFrom, this.sender.keepsLogFrom);
  }

  /** The factor by which the log may exceed its limits for those followers. */
  get logTimes(): number {
    return this.sender.patience.logTimes;
  }

  /**
   * Creates a snapshot that includes everything applied so far. Requests that the snapshot in progress does not satisfy
   * share the next one.
   */
  make(done: Done<SnapshotInfo>): void {
    this.#waiting.push({ from: this.#o.applier.applied, done });
    if (!this.#making) this.#make();
  }

  /**
   * @param from - The sender's node id.
   * @param tail - The chunk's bytes, if the frame is a chunk.
   */
  onFrame(from: number, frame: SnapshotFrame, tail: Uint8Array): void {
    if ('offer' in frame) this.receiver.onOffer(from, frame.offer);
    else if ('chunk' in frame) this.receiver.onChunk(from, frame.chunk, tail);
    else this.sender.onWant(from, frame.want);
  }

  mayStep(m: SnapshotMessage): boolean {
    return this.receiver.mayStep(m);
  }

  /**
   * Schedules the installation that a `Ready` has requested.
   *
   * SAFETY: the store is replaced while apply batches may be in progress.
   * Claim:   no entry is applied between the start and the end of the installation.
   * Why:     the Raft core allows no further entries from now on, the paused applier starts no batch, and the
   *          installation starts only after the running batches have finished.
   * Assumes: the storage engine also blocks applies (native/core/src/engine/snapshots/install.rs).
   * Tested:  test/host/snapshots.test.ts
   */
  install(point: SnapshotPoint): void {
    this.#o.applier.hold();
    this.#install = point;
  }

  /** Advances the pending installation and all transfers. Called once per turn. */
  advance(): void {
    const point = this.#install;
    if (point !== null && this.#o.applier.runs === 0) {
      this.#install = null;
      this.#begin(point);
    }
    this.sender.advance();
    this.receiver.advance();
  }

  /** Stops all transfers. Their peers are not notified, and time out. */
  stop(): void {
    this.#stopped = true;
    this.sender.stop();
  }

  #begin(point: SnapshotPoint): void {
    const info = this.receiver.held(point);
    if (info === null) {
      this.#notInstalled(point, new EraftError('ERAFT_SNAPSHOT_LOST', 'the received snapshot no longer exists'));
      return;
    }
    this.#o.logger.info('installing a snapshot', {
      group: this.#o.group,
      index: point.index,
      bytes: info.bytes,
    });
    const conf = this.#o.noting(info.conf);
    this.#o.files.install(point, conf, (error) => {
      if (this.#stopped) return;
      if (error !== null) {
        this.#notInstalled(point, error);
        return;
      }
      this.#o.traffic.installed += 1;
      this.receiver.onInstalled(true);
      this.#o.logger.info('installed a snapshot', { group: this.#o.group, index: point.index });
      this.#o.onInstalled(info, conf);
    });
  }

  #notInstalled(point: SnapshotPoint, error: EraftError): void {
    if (!HARMLESS.has(error.code)) {
      this.#o.fail(error);
      return;
    }
    this.#o.logger.warn('cannot install a snapshot; the data is unchanged', { index: point.index, error });
    this.receiver.onInstalled(false);
    this.#o.applier.release();
    this.#o.node.onInstallFailed(point.index);
  }

  #want(): void {
    if (!this.#making && this.#o.clock.now() >= this.#makeNotBefore) this.#make();
  }

  #make(): void {
    const from = this.#o.applier.applied;
    this.#making = true;
    this.#makingFrom = from;
    this.#o.files.make((error, info) => {
      this.#making = false;
      this.#makingFrom = Number.POSITIVE_INFINITY;
      const { clock, logger } = this.#o;
      if (info === null) {
        this.#makeNotBefore = clock.now() + RETRY_MS;
        logger.warn('cannot create a snapshot', { error });
      } else {
        this.#o.traffic.made += 1;
        logger.info('created a snapshot', { index: info.index, bytes: info.bytes });
      }
      const answered = this.#waiting.filter((waiting) => waiting.from <= from);
      this.#waiting = this.#waiting.filter((waiting) => waiting.from > from);
      for (const { done } of answered) done(error, info);
      if (this.#stopped) return;
      if (this.#waiting.length > 0 && !this.#making) this.#make();
      this.sender.advance();
    });
  }
}

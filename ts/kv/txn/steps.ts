// Sends the steps of cross-shard transactions (see protocol.ts), and decodes their results. A step is an internal write
// from this node to the Raft group of a shard.

import { fromLatin1 } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import type { ReplicaView } from '../../multiraft/replica-handle.js';
import { COMMAND, type Command, createCommand, encodeCommands, stampRequest } from '../../proto/command-batch.js';
import { FRAME } from '../../proto/frame.js';
import { BATCH_STATUS, decodeResultBatch } from '../../proto/result-batch.js';
import type { InternalClient, InternalResponse } from '../internal-client.js';
import type { LeaderWritePipeline } from '../write-pipeline.js';
import { advanceResolution, type Resolution, type StepResult, type TxnLock } from './protocol.js';

/** The response to a prepare step that is about to time out in a lock queue that moves. Only nodes receive it. */
export const QUEUE_MOVING = new EraftError('ERAFT_KEY_QUEUED', 'older transactions are still queued for the keys');

/** Stands for a shard that is missing from the shard map. No group has this id, so it never has a leader. */
const UNKNOWN_GROUP = 0;
const STEP_TIMEOUT_MS_MIN = 1_000;
const STEP_TIMEOUTS_PER_LOCK_WAIT = 3;

/** Finds the shards to which steps must go, and sends the steps with their timeouts. */
export class StepSender {
  readonly #client: InternalClient;
  readonly #cluster: ClusterView;

  constructor(client: InternalClient, cluster: ClusterView) {
    this.#client = client;
    this.#cluster = cluster;
  }

  /** The timeout of a step. A transaction also keeps trying to lock the keys of one shard for this long. */
  get timeoutMs(): number {
    return Math.max(STEP_TIMEOUT_MS_MIN, this.#cluster.electionTimeoutMs);
  }

  /**
   * How long a lock attempt waits in a lock queue. It is longer than a step's timeout, because each transaction ahead
   * of it takes several round trips, and an attempt that fails loses all its locks.
   */
  get lockWaitMs(): number {
    return STEP_TIMEOUTS_PER_LOCK_WAIT * this.timeoutMs;
  }

  /** Returns the shard that has `key`, or `UNKNOWN_GROUP`. */
  groupOf(key: string): number {
    return this.#cluster.shardMap.shardOf(key)?.group ?? UNKNOWN_GROUP;
  }

  /** The first key of each shard. */
  get shardStarts(): string[] {
    return this.#cluster.shardMap.shards.map(({ start }) => start);
  }

  /** Returns whether this node knows the group's leader. */
  hasLeader(group: number): boolean {
    return Boolean(this.#cluster.shardMap.find(group)?.leader || this.#cluster.find(group)?.leader);
  }

  /** Sends a step to the group's leader, which may be this node. `onResult` is called once, possibly synchronously. */
  send(group: number, step: Command, onResult?: (result: StepResult) => void): void {
    const frame = encodeCommands(group, [step]);
    const timeoutMs =
      step.kind === COMMAND.requestPrepare || step.kind === COMMAND.fetch ? this.lockWaitMs : this.timeoutMs;
    stampRequest(frame, FRAME.write, /* requestId */ 0, timeoutMs, group);
    this.#client.send(frame, FRAME.writeReply, (response) => onResult?.(readStepResult(response)));
  }

  /** Appends a step to a local replica's log, after all earlier proposals. It is never forwarded to another leader. */
  propose(writes: LeaderWritePipeline, group: number, step: Command, onResult?: (result: StepResult) => void): void {
    const pending = this.#client.createLocalWrite(group, (response) => onResult?.(readStepResult(response)));
    pending.isTxnStep = true;
    writes.propose(encodeCommands(group, [step]), pending);
  }

  /** Runs a resolution from `current` to its end, by sending the step that each state waits for. */
  resolve(lock: TxnLock, current: Resolution, onDone?: (isResolved: boolean) => void): void {
    if (current.state === 'resolved' || current.state === 'failed') {
      onDone?.(current.state === 'resolved');
      return;
    }
    const advance = (result: StepResult): void => this.resolve(lock, advanceResolution(lock, current, result), onDone);
    if (current.state === 'deciding') this.send(lock.coordinator, decideStep(lock, current.chunkIndex), advance);
    else {
      const { key, chunk, highestRevision } = current;
      const group = this.groupOf(key);
      if (group === UNKNOWN_GROUP) advance('refused');
      else this.send(group, createCommand(COMMAND.resolve, fromLatin1(key), chunk.bytes, { highestRevision }), advance);
    }
  }
}

/** Returns whether the replica leads and is not transferring its leadership, so that it may append to its log. */
export function canPropose({ role, transferee, isStopped }: ReplicaView): boolean {
  return role === 'leader' && transferee === 0 && !isStopped;
}

/** Builds the command that asks the coordinator for one chunk of the lock's write set. */
export function decideStep({ name }: TxnLock, chunkIndex: number): Command {
  return createCommand(COMMAND.decide, '', fromLatin1(name), { chunkIndex });
}

export function readStepResult(response: InternalResponse): StepResult {
  if (EraftError.is(response)) {
    if (response.outcome !== 'not-applied') return 'unknown';
    return response.code === QUEUE_MOVING.code ? 'queueMoving' : 'refused';
  }
  try {
    const { status, results } = decodeResultBatch(response);
    const [result] = results;
    if (status !== BATCH_STATUS.applied || result === undefined || result.type === 'rejected') return 'refused';
    // If the output did not fit in the response, the caller cannot continue, and treats the step like a lost response.
    return result.type === 'omitted' ? 'unknown' : result;
  } catch {
    return 'unknown'; // a malformed response, which a correct node never sends
  }
}

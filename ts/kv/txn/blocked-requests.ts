// Reads and writes that the state machine rejected because a cross-shard transaction has locked one of their keys (see
// transactions.ts). They are retried when the lock is released, before another transaction can lock the key.

import { toLatin1 } from '../../base/bytes.js';
import { KeyedMap } from '../../base/keyed-hash.js';
import { COMMAND, decodeBatchSummary, decodeCommands } from '../../proto/command-batch.js';
import { decodeError } from '../../proto/connection-frames.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { decodeReadKeys } from '../../proto/read-batch.js';
import { BATCH_STATUS } from '../../proto/result-batch.js';
import { decodeScanRequest } from '../../proto/scan-frames.js';
import { copySlice } from '../../proto/table-reader.js';
import type { PendingRequest } from '../pending-request.js';
import type { TxnDeps } from './deps.js';
import { type KeyRange, LockRequest } from './lock-queue.js';
import { batchStatusOf } from './steps.js';

/**
 * After this long the rejection is sent to the client, which retries. Otherwise a request that is blocked by a stuck
 * lock would also block the unrelated transactions that are queued after it.
 */
const WAIT_MS_MAX = 400;

interface BlockedRequest {
  /** The request's place in the shard's lock queue. It is granted once no transaction ahead of it holds its keys. */
  readonly lockRequest: LockRequest;
  readonly session: number;
  readonly blockedAt: number;
  /** The withheld response, which is sent if the wait is too long. */
  readonly rejection: Uint8Array;
}

export class BlockedRequests {
  readonly #deps: TxnDeps;
  readonly #blocked = new Map<PendingRequest, BlockedRequest>();
  /**
   * The last blocked request of each session. A session numbers one client's write batches, so the state machine
   * rejects the batches after a blocked one as out of sequence. They must wait for the same locks.
   */
  readonly #lastBySession = new KeyedMap<number, LockRequest>();

  constructor(deps: TxnDeps) {
    this.#deps = deps;
  }

  get isIdle(): boolean {
    return this.#blocked.size === 0;
  }

  /**
   * Called before a request is served, to arrange for a later retry. If the response turns out to be a rejection
   * because of a lock, it is withheld, and the request is retried from a copy of `frame` once the lock is released.
   */
  retryIfBlocked(frame: Uint8Array, pending: PendingRequest): void {
    if (pending.interceptReply !== null) return; // a retry, which `#enqueue` already tracks
    const copy = copySlice(frame, 0, frame.length);
    // Returning true withholds the response.
    pending.interceptReply = (response) => this.#isBlocked(copy, response) && this.#enqueue(copy, pending, response);
  }

  #isBlocked(frame: Uint8Array, response: Uint8Array): boolean {
    // The first byte of a frame (an encoded message) is its type.
    if (response[0] === FRAME.error) return decodeError(frameBody(response)).code === 'ERAFT_KEY_LOCKED';
    const status = batchStatusOf(response);
    return (
      status === BATCH_STATUS.blocked ||
      (status === BATCH_STATUS.sequenceGap && this.#lastBySession.has(sessionOf(frame)))
    );
  }

  /** Queues the request for its keys. Returns false if it cannot wait, in which case the rejection is sent. */
  #enqueue(frame: Uint8Array, pending: PendingRequest, rejection: Uint8Array): boolean {
    const { context, lockQueue, lockWaitBudget, replica } = this.#deps;
    // Only a leader that has applied all entries of earlier terms queues requests, and only while the limit on waiting
    // requests (`lockWaitBudget`) has room.
    if (!replica.isEstablishedLeader || !pending.moveToBudget(lockWaitBudget)) return false;
    const [lockRequest, session] = [lockRequestOf(frame), sessionOf(frame)];
    this.#blocked.set(pending, {
      lockRequest,
      session,
      blockedAt: context.clock.now(),
      rejection: copySlice(rejection, 0, rejection.length),
    });
    // The rejected attempt had no effect, so a timeout may report the request as not applied.
    pending.dispatchState = 'queued';
    pending.timeoutReason = 'some of the keys are locked by a cross-shard transaction';
    // The next response ends the wait. Returning false lets it through to the client.
    pending.interceptReply = () => {
      this.#remove(pending);
      return false;
    };
    lockRequest.onGranted = () => {
      context.reroute(frame, pending);
      // The write has been proposed, so the log now preserves its order.
      if (pending.isWrite) lockQueue.remove(lockRequest);
    };
    // The second argument keeps the request behind the previous one of its session.
    const isGranted = lockQueue.enqueue(lockRequest, this.#lastBySession.get(session));
    if (session !== 0) this.#lastBySession.set(session, lockRequest);
    if (isGranted) lockRequest.onGranted();
    return true;
  }

  #remove(pending: PendingRequest): void {
    const blocked = this.#blocked.get(pending);
    if (blocked === undefined) return;
    this.#blocked.delete(pending);
    if (this.#lastBySession.get(blocked.session) === blocked.lockRequest) this.#lastBySession.delete(blocked.session);
    this.#deps.lockQueue.remove(blocked.lockRequest);
  }

  /** Gives up on the requests that have waited for `WAIT_MS_MAX`, and sends them their original rejection. */
  sweep(now: number): void {
    for (const [pending, { blockedAt, lockRequest, rejection }] of this.#blocked) {
      // The map is in arrival order, so the remaining requests are younger.
      if (now - blockedAt < WAIT_MS_MAX) return;
      // If no lock blocks the request any more, it is already being retried, and receives the retry's response.
      if (lockRequest.blockers.size > 0) pending.reply(rejection);
      this.#remove(pending);
    }
  }
}

/** Returns the session of a write. Zero for a read, or for a write without a session. */
function sessionOf(frame: Uint8Array): number {
  return frame[0] === FRAME.write ? decodeBatchSummary(frameBody(frame)).session : 0;
}

/** Returns a non-exclusive lock request for the keys and ranges of a read, scan or write. */
function lockRequestOf(frame: Uint8Array): LockRequest {
  const body = frameBody(frame);
  const rangeOf = (first: Uint8Array, end: Uint8Array): KeyRange => [toLatin1(first), toLatin1(end)];
  if (frame[0] === FRAME.read)
    return new LockRequest(/* isExclusive */ false, decodeReadKeys(body).map(toLatin1).sort());
  if (frame[0] === FRAME.scan) {
    const { first, end } = decodeScanRequest(body);
    return new LockRequest(/* isExclusive */ false, [], [rangeOf(first, end)]);
  }
  const commands = decodeCommands(body);
  // The `value` of a `deleteRange` command is the end of its range.
  const ranges = commands.filter(({ kind }) => kind === COMMAND.deleteRange);
  return new LockRequest(
    /* isExclusive */ false,
    commands.map(({ key }) => toLatin1(key)).sort(),
    ranges.map(({ key, value }) => rangeOf(key, value)),
  );
}

// Reads and writes that the state machine rejected because a cross-shard transaction has locked one of their keys (see
// txn/protocol.ts). They are retried when the lock is released, before a later transaction can lock the key.

import { toLatin1 } from '../../base/bytes.js';
import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { type KeyRange, toLatin1Range } from '../../base/key-range.js';
import { KeyedMap } from '../../base/keyed-hash.js';
import type { Pool } from '../../base/pool.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import { COMMAND, decodeBatchSummary, decodeCommands, isRangeKind } from '../../proto/command-batch.js';
import { decodeError } from '../../proto/connection-frames.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { decodeReadKeys } from '../../proto/read-batch.js';
import { BATCH_STATUS, batchStatusOf } from '../../proto/result-batch.js';
import { decodeScanRequest } from '../../proto/scan-frames.js';
import { copySlice } from '../../proto/table-reader.js';
import type { PendingRequest, ResponseAction, ResponseInterceptor } from '../pending-request.js';
import type { Router } from '../routing/router.js';
import { type LockPriority, type LockQueue, LockRequest } from './lock-queue.js';

/**
 * After this long the rejection is sent to the client, which retries. Otherwise a request that is blocked by a stuck
 * lock would also block the unrelated transactions that are queued after it. The client retries a write as a
 * transaction, which waits longer.
 */
const WAIT_MS_MAX = 400;
/**
 * A request that cannot be retried as a transaction would return to the end of the queue, and could starve. So it keeps
 * its place until no lock ahead of it has been released for this long.
 */
const STALL_MS_MAX = 1_000;

interface BlockedRequest {
  /** The request's place in the shard's lock queue. It is granted once no transaction ahead of it holds its keys. */
  readonly lockRequest: LockRequest;
  readonly session: number | undefined;
  /** The time at which the request was queued or granted, or at which it last moved up (see `STALL_MS_MAX`). */
  waitingSince: number;
  /** The size of `lockRequest.blockers` at the last sweep. */
  blockerCount: number;
  /** The withheld response, which is sent if the wait is too long. */
  readonly rejection: Uint8Array;
}

/** A request is retried at most once. `retry` covers both its wait for the locks and its second attempt. */
type Attempt = { readonly state: 'first'; readonly frame: Uint8Array } | { readonly state: 'retry' };

export class BlockedRequests implements ResponseInterceptor {
  readonly #replica: ReplicaHandle;
  readonly #lockQueue: LockQueue;
  readonly #lockWaitPool: Pool;
  readonly #clock: Clock;
  readonly #router: Router;
  /** Weak, because a request whose client has disconnected may never get a response. */
  readonly #attempts = new WeakMap<PendingRequest, Attempt>();
  readonly #blocked = new Map<PendingRequest, BlockedRequest>();
  /**
   * The last blocked request of each session. The state machine rejects the batches after a blocked one as out of
   * sequence, so they must wait for the same locks.
   */
  readonly #lastBySession = new KeyedMap<number, LockRequest>();

  constructor(replica: ReplicaHandle, lockQueue: LockQueue, lockWaitPool: Pool, clock: Clock, router: Router) {
    this.#replica = replica;
    this.#lockQueue = lockQueue;
    this.#lockWaitPool = lockWaitPool;
    this.#clock = clock;
    this.#router = router;
  }

  get isIdle(): boolean {
    return this.#blocked.size === 0;
  }

  /**
   * Called before a request is served, to arrange for a later retry. If the response turns out to be a rejection
   * because of a lock, it is withheld, and the request is retried from a copy of `frame` once the lock is released.
   */
  enableRetryIfBlocked(frame: Uint8Array, pending: PendingRequest): void {
    if (this.#attempts.has(pending)) return;
    this.#attempts.set(pending, { state: 'first', frame: copySlice(frame, 0, frame.length) });
    pending.interceptWith(this);
  }

  onResponse(pending: PendingRequest, response: Uint8Array): ResponseAction {
    const attempt = this.#attempts.get(pending);
    this.#attempts.delete(pending);
    if (attempt?.state === 'retry') this.#remove(pending);
    if (attempt?.state !== 'first') return 'send';
    try {
      const { frame } = attempt;
      return this.#isBlocked(frame, response) && this.#enqueue(frame, pending, response) ? 'withhold' : 'send';
    } catch (error) {
      // The storage engine accepts some unusual encodings that the decoders here reject. Such a request cannot wait.
      if (EraftError.is(error) && error.code === 'ERAFT_BAD_REQUEST') return 'send';
      throw error;
    }
  }

  #isBlocked(frame: Uint8Array, response: Uint8Array): boolean {
    if (response[0] === FRAME.error) return decodeError(frameBody(response)).code === 'ERAFT_KEY_LOCKED';
    const status = batchStatusOf(response);
    return (
      status === BATCH_STATUS.blocked ||
      (status === BATCH_STATUS.sequenceGap && this.#lastOf(sessionOf(frame)) !== undefined)
    );
  }

  /** Queues the request for its keys. Returns false if it cannot wait, in which case the rejection is sent. */
  #enqueue(frame: Uint8Array, pending: PendingRequest, rejection: Uint8Array): boolean {
    if (!this.#replica.isEstablishedLeader || !pending.moveToPool(this.#lockWaitPool)) return false;
    const lockRequest = lockRequestOf(frame, this.#lockQueue.nextPriority());
    const session = sessionOf(frame);
    const blocked = {
      lockRequest,
      session,
      waitingSince: this.#clock.now(),
      blockerCount: 0,
      rejection: copySlice(rejection, 0, rejection.length),
    };
    this.#blocked.set(pending, blocked);
    this.#attempts.set(pending, { state: 'retry' });
    pending.markNotApplied();
    pending.timeoutReason = 'some of the keys are locked by a cross-shard transaction';
    lockRequest.onGranted = () => {
      blocked.waitingSince = this.#clock.now();
      this.#router.reroute(frame, pending);
      // The write has been proposed, so the log now preserves its order.
      if (pending.isWrite) this.#lockQueue.remove(lockRequest);
    };
    // The second argument keeps the request behind the previous one of its session.
    const isGranted = this.#lockQueue.enqueue(lockRequest, this.#lastOf(session));
    if (session !== undefined) this.#lastBySession.set(session, lockRequest);
    if (isGranted) lockRequest.onGranted();
    return true;
  }

  #remove(pending: PendingRequest): void {
    const blocked = this.#blocked.get(pending);
    if (blocked === undefined) return;
    this.#blocked.delete(pending);
    if (blocked.session !== undefined && this.#lastOf(blocked.session) === blocked.lockRequest)
      this.#lastBySession.delete(blocked.session);
    this.#lockQueue.remove(blocked.lockRequest);
  }

  /**
   * Gives up on the requests that have waited for `WAIT_MS_MAX`, and sends them their original rejection.
   *
   * @param mayKeepPlace - If true, reads and range writes keep their place while the queue moves (see `STALL_MS_MAX`).
   */
  sweep(now: number, mayKeepPlace: boolean): void {
    for (const [pending, blocked] of this.#blocked) {
      const { lockRequest, rejection } = blocked;
      const keepsPlace = mayKeepPlace && lockRequest.blockers.size > 0 && this.#needsItsPlace(blocked);
      if (keepsPlace && lockRequest.blockers.size < blocked.blockerCount) blocked.waitingSince = now;
      blocked.blockerCount = lockRequest.blockers.size;
      if (now - blocked.waitingSince < (keepsPlace ? STALL_MS_MAX : WAIT_MS_MAX)) continue;
      // If no lock blocks the request any more, it is already being retried, and receives the retry's response.
      if (lockRequest.blockers.size > 0) pending.reply(rejection);
      this.#remove(pending);
    }
  }

  #lastOf(session: number | undefined): LockRequest | undefined {
    return session === undefined ? undefined : this.#lastBySession.get(session);
  }

  /**
   * Returns true for a request that cannot be retried as a transaction: a read, or a range write. A range write keeps
   * its place only if no other write of its session waits behind it. Otherwise it is rejected once, and the client
   * resends it apart from its other writes.
   */
  #needsItsPlace({ lockRequest, session }: BlockedRequest): boolean {
    const { kind, keys, ranges } = lockRequest;
    const isLastOfSession = (this.#lastOf(session) ?? lockRequest) === lockRequest;
    return kind === 'read' || (ranges.length === 1 && keys.length === 1 && isLastOfSession);
  }
}

/** Returns the session of a write. Undefined for a read, or for a write without a session. */
function sessionOf(frame: Uint8Array): number | undefined {
  return frame[0] === FRAME.write ? decodeBatchSummary(frameBody(frame)).session : undefined;
}

/** Returns a lock request for the keys and ranges of a read, scan or write. */
function lockRequestOf(frame: Uint8Array, priority: LockPriority): LockRequest {
  const body = frameBody(frame);
  if (frame[0] === FRAME.read) return new LockRequest('read', priority, decodeReadKeys(body).map(toLatin1).sort());
  if (frame[0] === FRAME.scan) {
    const range = toLatin1Range(decodeScanRequest(body));
    return new LockRequest('read', priority, [range.first], [range]);
  }
  const commands = decodeCommands(body);
  const ranges = commands.flatMap(({ kind, key, value }): KeyRange<string>[] => {
    if (isRangeKind(kind)) return [toLatin1Range({ first: key, end: value })];
    // A `journal` command writes keys that extend `key`.
    return kind === COMMAND.journal ? [{ first: toLatin1(key), end: `${toLatin1(key)}\xff` }] : [];
  });
  return new LockRequest('write', priority, commands.map(({ key }) => toLatin1(key)).sort(), ranges);
}

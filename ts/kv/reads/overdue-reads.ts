// A key is *overdue* if its TTL has run out by the leader's clock, but no applied entry has that log time yet.
import { EraftError } from '../../base/errors.js';
import { invariant } from '../../base/invariant.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import { FRAME, frameBody } from '../../proto/frame.js';
import { decodeReadResult, hasOverdueRedisKey } from '../../proto/read-batch.js';
import { decodeScanPage } from '../../proto/scan-frames.js';
import { isLogUnwritable, logTimeFrame } from '../expiry.js';
import type { InternalClient } from '../internal-client.js';
import type { PendingRequest } from '../pending-request.js';

const TIMEOUT_REASON = "a key's TTL has run out, and the leader could not commit the entry that expires it";

interface WaitingRead {
  readonly pending: PendingRequest;
  readonly opensSnapshot: boolean;
  /** Queues the read for a new ReadIndex round. */
  readonly resume: () => void;
}

// SAFETY: a linearizable read returns no key that was due when the read reached the leader.
// Claim:   such a read waits for an entry, and no key is hidden by a local clock.
// Why:     a result with such a key is withheld. The read runs again once an entry that was proposed after that has
//          committed, and the log time of that entry expires the key on all replicas. Reads without such a key do not
//          wait. Hiding the key instead would be wrong, because a later leader's log time may be earlier.
// Limit:   a read snapshot with several pages waits, because any of them may have such a key. While full disks or
//          damage prevent the entry, it is opened without it, so that exports still work.
// Tested:  test/unit/scenarios/overdue-keys.test.ts
/** Holds the linearizable reads of one group that need log time to advance, and writes the entries that advance it. */
export class ReadsAwaitingExpiry {
  readonly #replica: ReplicaHandle;
  readonly #client: InternalClient;
  readonly #onWaiting: () => void;
  #awaitingNextWrite: WaitingRead[] = [];
  /** Undefined unless a write is in flight. */
  #awaitingWrite: WaitingRead[] | undefined;

  constructor(replica: ReplicaHandle, client: InternalClient, onWaiting: () => void) {
    this.#replica = replica;
    this.#client = client;
    this.#onWaiting = onWaiting;
  }

  get isEmpty(): boolean {
    return this.#awaitingNextWrite.length === 0 && this.#awaitingWrite === undefined;
  }

  /** Makes the read wait if its result turns out to have a key that expires by the log time `cutoff`. */
  waitIfOverdue(read: WaitingRead, cutoff: number): void {
    const { pending, opensSnapshot } = read;
    pending.checkReadResult = (frame) => {
      pending.checkReadResult = undefined;
      const hasUnseenKeys = opensSnapshot && decodeScanPage(frameBody(frame)).more;
      if (!hasUnseenKeys && !hasOverdueKey(frame, cutoff)) return 'send';
      pending.discard(frame);
      this.#wait(read);
      return 'withhold';
    };
  }

  #wait(read: WaitingRead): void {
    read.pending.timeoutReason = TIMEOUT_REASON;
    this.#awaitingNextWrite.push(read);
    this.#onWaiting();
    // If others are waiting, a write is in flight, or one has failed and the next tick repeats it.
    if (this.#awaitingNextWrite.length === 1) this.#writeLogTime();
  }

  tick(): void {
    this.#awaitingNextWrite = this.#awaitingNextWrite.filter(({ pending }) => !pending.releaseIfAbandoned());
    this.#writeLogTime();
  }

  failAll(fail: (pending: PendingRequest) => void): void {
    for (const { pending } of [...(this.#awaitingWrite?.splice(0) ?? []), ...this.#awaitingNextWrite.splice(0)])
      fail(pending);
  }

  #writeLogTime(): void {
    const { role, term, groupId } = this.#replica;
    if (role !== 'leader') this.failAll((pending) => pending.rejectNotLeader());
    if (this.#awaitingWrite !== undefined || this.#awaitingNextWrite.length === 0) return;
    const reads = this.#awaitingNextWrite.splice(0);
    this.#awaitingWrite = reads;
    this.#client.send(logTimeFrame(groupId), FRAME.writeReply, (response) => {
      invariant(this.#awaitingWrite === reads, 'reads resume only after the write that was sent for them');
      this.#awaitingWrite = undefined;
      for (const read of reads) {
        if (this.#replica.term !== term) read.pending.rejectNotLeader();
        else if (EraftError.is(response)) this.#onWriteFailed(read, response);
        else read.resume();
      }
      if (!EraftError.is(response)) this.#writeLogTime();
    });
  }

  #onWriteFailed(read: WaitingRead, error: EraftError): void {
    read.pending.timeoutReason = `${TIMEOUT_REASON}: ${error.message}`;
    if (read.opensSnapshot && isLogUnwritable(error)) read.resume();
    else this.#awaitingNextWrite.push(read);
  }
}

function hasOverdueKey(frame: Uint8Array, cutoff: number): boolean {
  const body = frameBody(frame);
  const isScan = frame[0] === FRAME.scanPage;
  if (!isScan && hasOverdueRedisKey(body)) return true;
  const { entries } = isScan ? decodeScanPage(body) : decodeReadResult(body);
  while (entries.next()) if (entries.expiresAt !== undefined && entries.expiresAt <= cutoff) return true;
  return false;
}
